"""A minimal replacement for systemd on a simulated host."""
