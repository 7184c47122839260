"""Runs a program's queries on the replica: the SQLite files in which this machine's member keeps the databases.

A local read first proves that the replica is current, with one small request to the leader. It then runs the query in
the program's own process. If either step is not possible, the leader runs the query as usual.
docs/contribute/read-proofs.md has the proof, and `dbaccessor.member.replica` is the side that writes the files.

A query passes through these modules:

1. `session` (DB-API) or `database` (asyncio) receives it, and asks `freshness` how recent the result must be.
2. `reader` decides whether the replica may answer it.
3. `replica_client` asks the leader, and checks the response with `proof`. `attachment` keeps that client connected.
4. `connection_pool` lends a `replica_connection`, which runs the query on the engine's SQLite.
"""
