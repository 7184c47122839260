"""Real nodes, members and controllers that a test starts, and the ways to reach them."""
