"""Compares bulk work with PostgreSQL, on the servers of `bench.drivers`. See docs/reference/benchmark.md."""
