"""Workarounds for a distribution's libdqlite, which lacks our patches. None of this is imported with the engine.

Most modules here rewrite raft messages or modify SQLite's private memory. Do not add new guards: fix a bug with a patch
in engine/patches/ instead. docs/reference/unpatched-libdqlite.md lists the limitations of such a library.
"""
