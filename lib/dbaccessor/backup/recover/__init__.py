"""Compares the data directories of stopped controllers, and continues with one of them. No node has to run."""
