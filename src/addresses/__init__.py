"""Chooses the address that this unit shares with its peers, and the subnets that agents connect to."""
