"""Measures the database on this machine, and etcd beside it in the same run. Not shipped with the charm."""
