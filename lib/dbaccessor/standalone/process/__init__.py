"""Runs in the member's process: bootstraps or joins, serves its programs, and changes the member list."""
