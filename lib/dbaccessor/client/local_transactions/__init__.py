"""Runs a program's transaction on the replica, so that it takes three round trips, however many statements it has.

The transaction takes the leader's write lock, and the replica catches up with the database's last commit. The
statements then run in the program's own process, on an overlay that keeps their changes in memory. One request carries
the writes and COMMIT to the leader, which reruns them and checks that they change the same rows. A statement that
cannot be handled this way moves the transaction to the leader. docs/contribute/client-internals.md explains why this is
safe.

- `session` gives the DB-API a `transaction`, which decides where each statement runs.
- `overlays` proves that the replica is current, and lends an `overlay`, which runs the statements.
- `leader_requests` encodes the requests to the leader, and decodes its responses.
"""
