"""Models. Each has a row in the controller database, its own database, and a dependency engine on every controller."""
