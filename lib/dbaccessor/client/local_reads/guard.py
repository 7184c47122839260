"""Decides what a query on the replica may do, and when it must end.

SQLite checks both through callbacks: the authorizer while it compiles a statement, and the progress handler while it
runs one. `engine_sqlite` forwards both to a `Guard`.
"""

from __future__ import annotations

import math
import re
import sqlite3
import sys
import time
from collections.abc import Callable
from typing import Final

from dbaccessor import errors

# SQLite calls the progress handler after this many steps of its virtual machine, which take about a millisecond.
# The engine also calls it every 10 ms, because a step can take far longer.
PROGRESS_STEPS: Final = 50_000
# Connections are shared, so an attached database or an open transaction would persist and affect later queries.
_FORBIDDEN_ACTIONS: Final = (sqlite3.SQLITE_ATTACH, sqlite3.SQLITE_TRANSACTION, sqlite3.SQLITE_SAVEPOINT)
# The virtual tables of full-text search read these pragmas themselves.
_READABLE_PRAGMAS: Final = ("data_version", "page_size")
# These functions and tables describe a connection, file or SQLite build, and the program expects the leader's.
_LEADER_ONLY_NAMES: Final = re.compile(
    r"sqlite_(version|source_id|compileoption_\w+|offset|log|stmt|dbpage|memstat)|fts5_source_id|load_extension"
    r"|(total_)?changes|last_insert_rowid|dbstat|bytecode|tables_used|pragma_\w+"
)


class Guard:
    """The limits of the query that runs on one connection. The connection sets the attributes before each query.

    - `deadline`: the `time.monotonic` time at which the query is aborted
    - `is_cancelled`: returns True once the caller no longer waits for the result
    - `allows_all`: True while the connection runs its own statements, which read the schema
    - `has_compiled`: the guard sets this whenever SQLite compiles a statement, and the connection resets it
    """

    def __init__(self) -> None:
        self.deadline = math.inf
        self.is_cancelled: Callable[[], bool] | None = None
        self.allows_all = False
        self.has_compiled = False

    def authorize(self, action: int, first: str | None, second: str | None) -> bool:
        """Return whether a statement may take this action. The arguments are those of SQLite's authorizer."""
        self.has_compiled = True
        return self.allows_all or self._allows(action, first, second)

    def before_call(self) -> None:
        """Check the time before calling a Python SQL function, which may be slow. Raises what `check_time` raises."""
        self.check_time()

    def check_time(self) -> None:
        """Raise NotReady if the query must end."""
        if time.monotonic() >= self.deadline or (self.is_cancelled is not None and self.is_cancelled()):
            raise errors.NotReady("the query did not finish in time")

    def note_progress(self) -> None:
        """Implement the progress handler. Raises NotReady if the query must be aborted."""
        if "gevent" in sys.modules:
            time.sleep(1e-9)  # Let the other greenlets run. After `sleep(0)`, timers and sockets would still wait.
        self.check_time()

    def _allows(self, action: int, first: str | None, second: str | None) -> bool:
        if action == sqlite3.SQLITE_READ:
            table = first or ""
            return not _LEADER_ONLY_NAMES.fullmatch(table.lower())
        if action == sqlite3.SQLITE_FUNCTION:
            function = second or ""
            return not _LEADER_ONLY_NAMES.fullmatch(function.lower())
        if action == sqlite3.SQLITE_PRAGMA:
            sets_a_value = bool(second)
            return first in _READABLE_PRAGMAS and not sets_a_value
        # Writes are allowed here, because a virtual table compiles its writing statements even for a query.
        # They cannot run: the file is open for reading only.
        return action not in _FORBIDDEN_ACTIONS
