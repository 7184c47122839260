"""Transactions and confirmed reads on the leader, from any controller or from a program outside."""
