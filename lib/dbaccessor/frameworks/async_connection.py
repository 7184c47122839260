"""The connection for SQLAlchemy's `dbaccessor+async` dialect: a DB-API connection with a dedicated thread.

A shared thread pool could deadlock: if all its threads were waiting for the write lock, the holder could not commit.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, cast

from sqlalchemy.engine import AdaptedConnection
from sqlalchemy.util import await_only

from dbaccessor import dbapi
from dbaccessor.sql.parameters import Parameters
from dbaccessor.support import blocking

_SETTINGS = ("autocommit", "isolation_level", "row_factory", "text_factory")


class ThreadedConnection(AdaptedConnection):
    """A DB-API connection whose calls run in a thread. Looks blocking to SQLAlchemy, which calls it in a greenlet."""

    def __init__(self, connect: Callable[[], dbapi.Connection]) -> None:
        self._thread = ThreadPoolExecutor(1, "dbaccessor-sqlalchemy")
        self.blocking = self.call(connect)
        self._connection = cast(Any, self.blocking)

    def __getattr__(self, name: str) -> Any:
        """Expose sqlite3's attributes to `connect` event listeners. Methods run on the connection's thread."""
        attribute = getattr(object.__getattribute__(self, "blocking"), name)
        if name in _SETTINGS or not callable(attribute):
            return attribute
        return lambda *arguments, **options: self.call(functools.partial(attribute, *arguments, **options))

    def __setattr__(self, name: str, value: object) -> None:
        if name in _SETTINGS:
            self.call(setattr, self.blocking, name, value)
        else:
            super().__setattr__(name, value)

    def call[T](self, fn: Callable[..., T], *arguments: object) -> T:
        return await_only(blocking.call(lambda: fn(*arguments), self._thread))

    def cursor(self) -> _Cursor:
        return _Cursor(self)

    def commit(self) -> None:
        self.call(self.blocking.commit)

    def rollback(self) -> None:
        self.call(self.blocking.rollback)

    def close(self) -> None:
        """Close without waiting. The thread finishes any statement of a cancelled task, then rolls back and exits."""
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
