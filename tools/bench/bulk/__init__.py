"""Compares bulk work with PostgreSQL, on the servers of `bench.drivers`. See tools/bench/README.md."""
