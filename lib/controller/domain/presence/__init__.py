"""Tracks which agents are connected to which controllers (docs/explanation/agent-connections.md)."""
