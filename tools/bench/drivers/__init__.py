"""Compares an application's reads and commits over TLS with PostgreSQL. See docs/reference/benchmark.md."""
