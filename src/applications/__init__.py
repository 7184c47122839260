"""Provides API access and databases to related applications."""
