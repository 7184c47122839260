"""Adds and removes the members of `connect` and `serve` by command, while the others run."""
