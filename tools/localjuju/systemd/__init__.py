"""Stands in for systemd on a host."""
