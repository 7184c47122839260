"""Lets a SQLAlchemy flush insert many objects with few requests, even if the database generates their keys.

SQLAlchemy executes one INSERT for each such object, because SQLite doesn't promise the order of RETURNING's rows. At
the first of these, we run them all, each as a statement of its own. SQLAlchemy then gets each row's result or error
when it comes to that row, so its events, log lines and error messages are the same as with a file.
"""

from __future__ import annotations

import collections
import itertools
from collections.abc import Sequence
from typing import Any

from dbaccessor import dbapi
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import SeriesResult

# The result that includes one INSERT, that INSERT's returned rows, and its row count.
type _Step = tuple[Result, Sequence[tuple[Any, ...]], int]


class RowsAhead:
    """The outcomes of one INSERT's rows, which have run before SQLAlchemy asks for them."""

    def __init__(self, statement: str, rows: Sequence[Any]) -> None:
        self._statement = statement
        self._rows = collections.deque(rows)
        self._steps: collections.deque[_Step] = collections.deque()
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
        if not self._steps and self._error is not None:
            raise self._error
        cursor._show(*self._steps.popleft())

    def _note(self, result: Result) -> None:
        rows = result.returned.rows
        if not isinstance(result, SeriesResult):
            self._steps.append((result, rows, result.rows_affected))
            return
        typed_result = result._with_types(result.declared_types)
        bounds = itertools.pairwise(itertools.accumulate(result.returned_counts, initial=0))
        self._steps += [
            (typed_result, rows[start:end], count) for (start, end), count in zip(bounds, result.counts, strict=True)
        ]
