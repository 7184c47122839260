"""A member that runs as a separate process, started by `dbaccessor.connect` or `dbaccessor serve`.

The `program` subpackage runs in the application, and `process` runs in the member. The other modules are used by both.
"""

DEFAULT_DATABASE = "main"
