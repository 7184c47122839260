"""Contract checks that both a fake and the real implementation must pass."""
