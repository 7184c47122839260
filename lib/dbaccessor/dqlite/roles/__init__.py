"""Decides which members are voters, stand-bys and spares, and applies that on the leader."""
