"""Workarounds for bugs and missing features in libdqlite.

Each module's docstring describes the problem, and ends with three lines:

- Versions: the libdqlite versions that are known to be affected
- Test: the test that demonstrates the problem or the fix
- Remove when: what the library must do before the module can be removed

docs/contribute/patches.md lists the workarounds in other packages, and docs/reference/limits.md the remaining limits.
"""
