"""Compares an application's reads and commits over TLS with PostgreSQL. See tools/bench/README.md."""
