"""Works around faults and gaps of libdqlite. Each module's docstring names the fault, and ends with three lines:

- Versions: the versions of libdqlite that are known to have the fault
- Test: the test that shows the fault, or that the module fixes it
- Remove when: what the library must do before the module can go

docs/contribute/workarounds.md lists the faults, and the limits that remain.
"""
