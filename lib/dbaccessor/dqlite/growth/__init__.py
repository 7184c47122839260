"""Bounds the growth of an open transaction and of a database, which libdqlite does not."""
