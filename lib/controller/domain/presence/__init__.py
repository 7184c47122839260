"""Which agents are connected, and to which controllers (docs/explanation/agent-connections.md)."""
