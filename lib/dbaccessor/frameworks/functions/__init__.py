"""Implementations of Django's SQL functions. They need only the standard library."""
