"""Reports a member's state to operators, Prometheus and the charm."""
