"""Runs queries on a copy of the databases on the caller's machine. docs/explanation/consistency.md has the proof.

In the member's process, `upkeep` runs a `keeper`, which feeds the `replica` from the `logtail` through `walfile`.
In a program, the `reader` holds an `attachment` to the keeper, checks the `proof`, and runs `queries`.
Both use one `library`: `engine_sqlite`, or else `python_sqlite`.
"""
