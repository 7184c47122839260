"""Lets a SQLAlchemy flush insert many objects with few requests, even if the database generates their keys.

SQLAlchemy executes one INSERT for each such object, because SQLite doesn't promise the order of RETURNING's rows. At
the first of these, we run them all, each as a statement of its own. SQLAlchemy then gets each row's result or error
when it comes to that row, so its events, log lines and error messages are the same as with a file.
"""

from __future__ import annotations

import collections
from collections.abc import Sequence
from typing import Any

from dbaccessor import dbapi
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import SeriesResult


class RowsAhead:
    """The outcomes of one INSERT's rows, which have run before SQLAlchemy asks for them."""

    def __init__(self, statement: str, rows: Sequence[Any]) -> None:
        self._statement = statement
        self._rows = collections.deque(rows)
        self._results: collections.deque[Result] = collections.deque()
        self._error: Exception | None = None

    def run(self, connection: dbapi.Connection) -> None:
        try:
            connection._run_many(self._statement, list(self._rows), self._note)
        except Exception as error:  # noqa: BLE001 -- `deliver` raises it.
            self._error = error

    def deliver(self, cursor: dbapi.Cursor, statement: str, row: Any) -> None:
        """Make the cursor show the next row's result, or raise its error."""
        if statement != self._statement or row != self._rows.popleft():
            raise dbapi.NotSupportedError(
                "an event listener has changed an INSERT that had already run with the flush's first row: change the"
                " objects in before_insert instead, and call rollback()"
            )
        if not self._results and self._error is not None:
            raise self._error
        cursor._show(self._results.popleft())

    def _note(self, result: Result) -> None:
        self._results += result.steps() if isinstance(result, SeriesResult) else [result]
