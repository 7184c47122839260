"""controllerd with the SQL function `wait_for(FILE)`, which occupies a thread like a slow query but uses no CPU.

The function appends a byte to the file, and returns when the test has released its lock on the file.
"""

import fcntl
import sys
from pathlib import Path

from controller import daemon
from dbaccessor.dqlite.udf_bindings import FUNCTIONS


def wait_for(path: str) -> int:
    with Path(path).open("ab", buffering=0) as file:
        file.write(b".")
        fcntl.flock(file, fcntl.LOCK_SH)
    return 1


def main(arguments: list[str] | None = None) -> int:
    FUNCTIONS.create_function("wait_for", 1, wait_for)
    return daemon.main(arguments)


if __name__ == "__main__":
    sys.exit(main())
