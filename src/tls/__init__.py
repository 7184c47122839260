"""Manages TLS certificates: signing by the leader unit, the CA key, and the files on each unit."""
