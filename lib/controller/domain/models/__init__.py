"""Models. Each has a row in the controller database, a database of its own, and an engine on every controller."""
