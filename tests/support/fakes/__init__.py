"""Stand-ins for nodes, databases, clouds, clocks and machines."""
