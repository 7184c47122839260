"""Tracks which agents are connected to which controllers (docs/explanation/controller-ha.md)."""
