"""Restarts the units one by one after a refresh."""
