"""The callbacks of a connection to the copy: its authorizer, its deadline, and its SQL functions.

sqlite3 discards the exception of a callback, and with it that of a signal handler. A function may get such an exception
before its first line, but a generator gets it within `try`. So the callbacks are generators wherever that is possible.
A generator that has ended raises StopIteration, at which sqlite3 ends the query.
"""

from __future__ import annotations

import functools
import math
import re
import sqlite3
import sys
import time
from collections.abc import Callable, Generator
from typing import Any, Final

from dbaccessor import errors, interruptions

# A transaction would keep its state for later queries.
_NEVER: Final = (sqlite3.SQLITE_ATTACH, sqlite3.SQLITE_TRANSACTION, sqlite3.SQLITE_SAVEPOINT)
# The functions and tables that describe a connection, a file or a build of SQLite, and so only the leader's count.
_OF_THE_LEADER: Final = re.compile(
    r"sqlite_(version|source_id|compileoption_\w+|offset|log|stmt|dbpage|memstat)|fts5_source_id|load_extension"
    r"|(total_)?changes|last_insert_rowid|dbstat|bytecode|tables_used|pragma_\w+"
)


class Guard:
    """The callbacks of one connection. They do not refer to it, so that it closes as soon as it is dropped.

    After `raise_cause` has raised an exception of the program, the connection must be closed.
    """

    def __init__(self) -> None:
        self.deadline = math.inf
        self.is_given_up: Callable[[], bool] = bool
        self.denied_columns: set[tuple[str, str]] = set()
        self.allows_all = False
        self.has_compiled = False
        self._cause: BaseException | None = None
        self._has_function_failed = False
        judge = self._judge()
        next(judge, None)
        # Unlike `send`, `min` takes several arguments, and no Python code runs between it and the generator. It returns
        # SQLITE_OK unless another argument gets a lower rank. sqlite3 takes any result that is no number for a denial.
        self.authorizer: Callable[..., int] = functools.partial(min, sqlite3.SQLITE_OK, key=judge.send)
        watch = self._watch()
        next(watch, None)
        self.progress_handler = watch.__next__
        self.raise_cause()

    def raise_cause(self, error: sqlite3.Error | None = None) -> None:
        """Raise the exception with which a callback has ended the query, if there is one. `error` is sqlite3's."""
        cause = self._cause
        has_function_failed = self._has_function_failed
        self._cause = None
        self._has_function_failed = False
        if cause is not None:
            raise cause from None
        if error is not None and str(error).startswith("user-defined") and not has_function_failed:
            # sqlite3 has discarded it. The query must at least end, and not go on to the leader.
            raise errors.Refused(f"{error}, or a signal handler has interrupted it", code=errors.ERROR)

    def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call an SQL function, and tell its own errors from the program's exceptions."""
        try:
            if self._must_end():  # The progress handler would notice it only after thousands of slow calls.
                raise TimeoutError
            return function(*arguments)
        except errors.Refused as error:  # One of our limits, which the leader has too.
            self._cause = errors.Refused(str(error), code=errors.ERROR)
            raise
        except BaseException as error:
            if isinstance(error, Exception) and not interruptions.is_from_handler(error):
                self._has_function_failed = True
            else:
                self._cause = error
            raise

    def _judge(self) -> Generator[int, Any]:
        """Take SQLITE_OK and the five arguments of the authorizer, one by one, and yield a rank for each."""
        rank_of_last = 0
        try:
            while True:
                yield rank_of_last
                action = yield 0
                first = yield 0
                second = yield 0
                yield 0  # Takes the database's name.
                yield 0  # Takes the name of the view, or None.
                self.has_compiled = True
                rank_of_last = 0 if self.allows_all or self._allows(action, first, second) else -1
        except GeneratorExit:
            return
        except BaseException as error:  # noqa: BLE001
            self._cause = error

    def _allows(self, action: int, first: str | None, second: str | None) -> bool:
        """Writes need no rule here: the file is open for reading only. Virtual tables compile some in advance."""
        name = {sqlite3.SQLITE_READ: first, sqlite3.SQLITE_FUNCTION: second}.get(action) or ""
        is_pragma = action == sqlite3.SQLITE_PRAGMA and (first not in ("data_version", "page_size") or second)
        is_of_the_leader = _OF_THE_LEADER.fullmatch(name.lower()) or (first, second) in self.denied_columns
        return not (is_pragma or action in _NEVER or is_of_the_leader)

    def _must_end(self) -> bool:
        if self._cause is None and (time.monotonic() >= self.deadline or self.is_given_up()):
            self._cause = errors.NotReady("the query did not end in time")
        return self._cause is not None

    def _watch(self) -> Generator[bool]:
        """Yield whether to end the query."""
        try:
            yield False
            while True:
                if "gevent" in sys.modules:
                    time.sleep(1e-9)  # The other greenlets run meanwhile. With 0, timers and sockets would wait.
                yield self._must_end()
        except GeneratorExit:
            return
        except BaseException as error:  # noqa: BLE001
            self._cause = error


class GuardedSqlite(sqlite3.Connection):
    """A connection whose SQL functions run through `Guard.call`."""

    guard: Guard

    def create_function(self, name: str, narg: int, func: Any, *, deterministic: bool = False) -> None:
        super().create_function(name, narg, functools.partial(self.guard.call, func), deterministic=deterministic)
