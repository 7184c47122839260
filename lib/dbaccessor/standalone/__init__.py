"""A member that runs as a process of its own, started by `dbaccessor.connect` or `dbaccessor serve`.

`program` runs in the application, and `process` in the member. The modules in this folder serve both sides.
"""

DEFAULT_DATABASE = "main"
