"""Hooks, markers and fixtures that extend pytest."""
