"""Real nodes, members and controllers for tests, and helpers for connecting to them."""
