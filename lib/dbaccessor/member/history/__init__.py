"""The data history, from which a database can be rebuilt as it was at an earlier time.

`recorder` and `keeper` write it while the member runs. `moments` finds a time in it, and `replay` rebuilds the
database. `layout` defines the files. docs/explanation/data-history.md gives the design.
"""
