"""Builds test input: certificates, wheels, raft logs, SQL, and released versions."""
