"""Guards against the faults of a distribution's libdqlite, which lacks our patches. The engine imports none of this.

These modules change raft's messages and SQLite's private memory from outside. Add no guard here: a fault gets a patch
in engine/patches/. docs/reference/unpatched-libdqlite.md lists the faults, and what such a library cannot do.
"""
