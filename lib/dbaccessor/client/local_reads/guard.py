"""The rules behind the callbacks of a connection to the copy: its authorizer, its deadline, and its SQL functions.

sqlite3 and ctypes discard the exception of a callback, and with it that of a signal handler. A function may get such an
exception before its first line, but a generator gets it within `try`. So these rules are applied in generators.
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
from dbaccessor.support import interruptions

PROGRESS_STEPS: Final = 50_000  # About a millisecond.
FUNCTION_FAILED: Final = "user-defined function raised exception"
# A transaction would keep its state for later queries.
_NEVER: Final = (sqlite3.SQLITE_ATTACH, sqlite3.SQLITE_TRANSACTION, sqlite3.SQLITE_SAVEPOINT)
# The functions and tables that describe a connection, a file or a build of SQLite, and so only the leader's count.
_OF_THE_LEADER: Final = re.compile(
    r"sqlite_(version|source_id|compileoption_\w+|offset|log|stmt|dbpage|memstat)|fts5_source_id|load_extension"
    r"|(total_)?changes|last_insert_rowid|dbstat|bytecode|tables_used|pragma_\w+"
)


class Guard:
    """What the present query of one connection may do."""

    def __init__(self) -> None:
        self.deadline = math.inf
        self.is_given_up: Callable[[], bool] | None = None
        self.allows_all = False
        self.has_compiled = False

    def authorize(self, action: int, first: str | None, second: str | None) -> bool:
        self.has_compiled = True
        return self.allows_all or self._allows(action, first, second)

    def check_time(self) -> None:
        """Raise NotReady if the query must end. Call this before each SQL function, because those may be slow."""
        if time.monotonic() >= self.deadline or (self.is_given_up is not None and self.is_given_up()):
            raise errors.NotReady("the query did not end in time")

    def note_progress(self) -> None:
        """Call this after PROGRESS_STEPS. Raises NotReady."""
        if "gevent" in sys.modules:
            time.sleep(1e-9)  # The other greenlets run meanwhile. With 0, timers and sockets would wait.
        self.check_time()

    def _allows(self, action: int, first: str | None, second: str | None) -> bool:
        """Writes need no rule here: the file is open for reading only. Virtual tables compile some in advance."""
        name = {sqlite3.SQLITE_READ: first, sqlite3.SQLITE_FUNCTION: second}.get(action) or ""
        is_pragma = action == sqlite3.SQLITE_PRAGMA and (first not in ("data_version", "page_size") or second)
        return not (is_pragma or action in _NEVER or _OF_THE_LEADER.fullmatch(name.lower()))


def failure_of(error: Exception, message: str) -> Exception:
    """Return the error of a query whose SQL function has raised `error`. Raises a signal handler's exception."""
    interruptions.pass_on(error)
    if isinstance(error, errors.Refused):  # One of our limits, which the leader has too.
        return errors.Refused(str(error), code=errors.ERROR)
    if isinstance(error, OverflowError):
        return sqlite_error(sqlite3.SQLITE_TOOBIG, "string or blob too big")
    return sqlite_error(sqlite3.SQLITE_NOMEM if isinstance(error, MemoryError) else sqlite3.SQLITE_ERROR, message)


def sqlite_error(code: int, message: str) -> sqlite3.Error | MemoryError:
    if code == sqlite3.SQLITE_NOMEM:
        return MemoryError()
    error = sqlite3.OperationalError(message)
    error.sqlite_errorcode = code
    return error
