"""Runs queries on a replica of the databases on the caller's machine. docs/explanation/consistency.md has the proof.

The `reader` attaches to `dbaccessor.member.replica` through `replica_client`, checks the `proof`, and runs `queries`.
Both sides use one `library`: `engine_sqlite`, or else `dbaccessor.unpatched.python_sqlite`.
"""
