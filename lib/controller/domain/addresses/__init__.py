"""Turns the controllers' reported addresses into two published lists, one for agents and one for clients."""
