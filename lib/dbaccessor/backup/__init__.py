"""Backs up all of a cluster's databases to a single verified file, and restores them from it."""
