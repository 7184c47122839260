"""The drop-in connection class."""

from __future__ import annotations

import _sqlite3  # `redirect` replaces `sqlite3.Cursor`.
import contextlib
import sqlite3
import threading
from collections.abc import Callable
from typing import Any

from dbaccessor.dbapi import connection, exceptions
from dbaccessor.dbapi.stand_in import failures, subclasses
from dbaccessor.dbapi.stand_in.cursor import Cursor, EmptyDatabase
from dbaccessor.dbapi.stand_in.rules import Sqlite3Rules
from dbaccessor.dbapi.stand_in.runner import Runner
from dbaccessor.dbapi.transactions import Session


class Connection(connection.Connection, sqlite3.Connection):  # type: ignore[misc]
    """A connection to a replicated database that behaves like a sqlite3 connection."""

    Warning = sqlite3.Warning  # type: ignore[assignment]
    Error = sqlite3.Error  # type: ignore[assignment]
    InterfaceError = sqlite3.InterfaceError  # type: ignore[assignment]
    DatabaseError = sqlite3.DatabaseError  # type: ignore[assignment]
    DataError = sqlite3.DataError  # type: ignore[assignment]
    OperationalError = sqlite3.OperationalError  # type: ignore[assignment]
    IntegrityError = sqlite3.IntegrityError  # type: ignore[assignment]
    InternalError = sqlite3.InternalError  # type: ignore[assignment]
    ProgrammingError = sqlite3.ProgrammingError  # type: ignore[assignment]
    NotSupportedError = sqlite3.NotSupportedError  # type: ignore[assignment]

    like_sqlite3 = True

    _rules_class = Sqlite3Rules
    _runner_class = Runner
    _translate = staticmethod(failures.translate)

    def __init__(self, session: Session, **options: Any) -> None:
        if options.get("isolation_level", ...) is ...:
            options["isolation_level"] = ""
        self._empty_database = EmptyDatabase()
        super().__init__(session, **options)
        self.named_rows = False
        self._transactions.settings.repeats_tuning = True

    def cursor(self, factory: Callable[[Any], Any] = Cursor) -> Any:  # type: ignore[override]
        return super().cursor(subclasses.rebased(factory, _sqlite3.Cursor, Cursor))

    def _define(self, method: str, name: str, implementation: object, *count: int, **options: bool) -> None:
        """Let sqlite3 validate the definition, so that an invalid one fails now instead of in a query."""
        self._check_open()
        with contextlib.closing(sqlite3.Connection(":memory:")) as validator:
            getattr(validator, method)(name, *count, implementation, **options)
        super()._define(method, name, implementation, *count, **options)

    def _check_thread(self) -> None:
        if self._thread is not None and self._thread != threading.get_ident():
            raise exceptions.ProgrammingError(
                "SQLite objects created in a thread can only be used in that same thread. The object was created in"
                f" thread id {self._thread} and this is thread id {threading.get_ident()}."
            )
