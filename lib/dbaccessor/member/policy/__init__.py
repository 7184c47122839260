"""Decides what the node should do next, in pure functions from values to an Action. Begin to read at `decide`."""
