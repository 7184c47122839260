"""The state directory: this node's identity, and multi-step changes that survive a crash at any point."""
