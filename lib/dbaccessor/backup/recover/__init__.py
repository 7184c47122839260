"""Compares the data directories of stopped controllers and recovers from one of them, without a running node."""
