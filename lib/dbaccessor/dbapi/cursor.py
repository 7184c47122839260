"""The cursor of PEP 249. It holds the whole result of its last statement."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from dbaccessor.dbapi.exceptions import ProgrammingError
from dbaccessor.dqlite.parameters import Parameters
from dbaccessor.dqlite.results import Result

if TYPE_CHECKING:
    from dbaccessor.dbapi.connection import Connection

Description = tuple[tuple[str, None, None, None, None, None, None], ...]


class Cursor:
    """Use a cursor in one thread at a time. Its attributes are those of sqlite3's cursor."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.arraysize = 1
        self.description: Description | None = None
        self.rowcount = -1
        self.lastrowid: int | None = None
        self._rows: Iterator[Any] = iter(())
        self._closed = False

    def execute(self, sql: str, parameters: Parameters = ()) -> Cursor:
        self._clear()
        self._show(*self.connection._run(sql, parameters))
        return self

    def executemany(self, sql: str, many: Iterable[Parameters]) -> Cursor:
        """Run a write once for each set of values. With `autocommit`, all are committed together."""
        self._clear()
        self.rowcount = self.connection._run_many(sql, many)
        return self

    def executescript(self, script: str) -> Cursor:
        """Commit the open transaction. Then run the statements as with `autocommit`, as sqlite3 does."""
        self._clear()
        self.connection._run_script(script)
        return self

    def fetchone(self) -> Any:
        return next(self, None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        self._check_open()
        return list(itertools.islice(self._rows, self.arraysize if size is None else size))

    def fetchall(self) -> list[Any]:
        self._check_open()
        return list(self._rows)

    def scalar(self) -> Any:
        """Return the first value of the next row, or None if there is no row."""
        return (self.fetchone() or (None,))[0]

    def close(self) -> None:
        self._closed, self._rows = True, iter(())

    def setinputsizes(self, sizes: object) -> None:
        """Do nothing, as PEP 249 allows."""

    def setoutputsize(self, size: int, column: int | None = None) -> None:
        """Do nothing, as PEP 249 allows."""

    def __iter__(self) -> Cursor:
        return self

    def __next__(self) -> Any:
        self._check_open()
        return next(self._rows)

    def __enter__(self) -> Cursor:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _check_open(self) -> None:
        if self._closed:
            raise ProgrammingError("Cannot operate on a closed cursor.")

    def _clear(self) -> None:
        self._check_open()
        self.description, self.rowcount, self._rows = None, -1, iter(())

    def _show(self, result: Result, counts_rows: bool) -> None:
        rows = result.returned
        self.description = tuple([(name, None, None, None, None, None, None) for name in rows.columns]) or None
        self.rowcount = result.rows_affected if counts_rows else -1
        self.lastrowid = result.last_insert_id
        self._rows = iter(rows if self.connection.named_rows else rows.rows)
