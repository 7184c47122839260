"""Dqlite's client protocol: its messages, and one connection to one node. Needs no C library."""
