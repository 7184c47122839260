"""The connection of SQLAlchemy's dialect `dbaccessor+async`: a DB-API connection on a thread of its own.

A shared pool of threads would not do: if all its threads waited for the write lock, the holder could not commit.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar, cast

from sqlalchemy.engine import AdaptedConnection
from sqlalchemy.util import await_only

from dbaccessor import dbapi
from dbaccessor.sql.parameters import Parameters
from dbaccessor.support import blocking

_T = TypeVar("_T")
_SETTINGS = ("autocommit", "isolation_level", "row_factory", "text_factory")


class ThreadedConnection(AdaptedConnection):
    """A DB-API connection whose calls run in a thread. Looks blocking to SQLAlchemy, which calls it in a greenlet."""

    def __init__(self, connect: Callable[[], dbapi.Connection]) -> None:
        self._thread = ThreadPoolExecutor(1, "dbaccessor-sqlalchemy")
        self.blocking = self.call(connect)
        self._connection = cast(Any, self.blocking)

    def __getattr__(self, name: str) -> Any:
        """Give a listener for new connections the attributes of sqlite3's. Methods run on the connection's thread."""
        found = getattr(object.__getattribute__(self, "blocking"), name)
        if name in _SETTINGS or not callable(found):
            return found
        return lambda *arguments, **options: self.call(functools.partial(found, *arguments, **options))

    def __setattr__(self, name: str, value: object) -> None:
        if name in _SETTINGS:
            self.call(setattr, self.blocking, name, value)
        else:
            super().__setattr__(name, value)

    def call(self, fn: Callable[..., _T], *arguments: object) -> _T:
        return await_only(blocking.call(lambda: fn(*arguments), self._thread))

    def cursor(self) -> _Cursor:
        return _Cursor(self)

    def commit(self) -> None:
        self.call(self.blocking.commit)

    def rollback(self) -> None:
        self.call(self.blocking.rollback)

    def close(self) -> None:
        """Return at once. The thread rolls back and ends, after a statement that may still run for a cancelled task."""
        with contextlib.suppress(RuntimeError):  # It is closed already.
            self._thread.submit(self.blocking.close)
        self._thread.shutdown(wait=False)


class _Cursor(dbapi.Cursor):
    _streams = False  # The event loop fetches the rows, and must not run the query.

    def __init__(self, adapted: ThreadedConnection) -> None:
        super().__init__(adapted.blocking)
        self._call = adapted.call

    def execute(self, sql: str, parameters: Parameters = ()) -> dbapi.Cursor:
        return self._call(super().execute, sql, parameters)

    def executemany(self, sql: str, many: Iterable[Parameters]) -> dbapi.Cursor:
        return self._call(super().executemany, sql, many)

    async def _async_soft_close(self) -> None:
        """Do nothing: the rows are in memory. SQLAlchemy calls this."""
