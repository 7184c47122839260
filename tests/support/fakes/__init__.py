"""Fakes for nodes, databases, clouds, clocks and machines."""
