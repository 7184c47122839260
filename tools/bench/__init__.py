"""Benchmarks the database on this machine, and etcd in the same run for comparison. Not shipped with the charm."""
