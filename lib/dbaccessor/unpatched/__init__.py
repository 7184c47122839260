"""What only a distribution's libdqlite needs, because it lacks our patches. With the engine, none of this is imported.

Most modules change raft's messages and SQLite's private memory from outside. Add no guard here: a fault gets a patch
in engine/patches/. docs/reference/unpatched-libdqlite.md lists what such a library cannot do.
"""
