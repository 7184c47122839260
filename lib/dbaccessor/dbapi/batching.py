"""Runs `executemany`. Many rows of a plain INSERT go into one statement, because each costs a round trip."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value

_MIN_ROWS: Final = 4  # A batch takes three round trips.
_MAX_ROWS: Final = 250
_MAX_VALUES: Final = 4000
_MAX_BYTES: Final = 1 << 20
# SQLite checks foreign keys at the end of a statement, so a later row of a batch could hide an earlier row's violation.
# That needs a table (?1) that refers to itself, or else a trigger, or rows that overwrite others (?2).
_MAY_HIDE_VIOLATION: Final = """
    WITH object AS (SELECT * FROM main.sqlite_schema UNION ALL SELECT * FROM temp.sqlite_schema)
    SELECT EXISTS (SELECT 1 FROM pragma_foreign_key_list(?1) WHERE "table" = ?1 COLLATE NOCASE)
        OR EXISTS (SELECT 1 FROM object WHERE sql LIKE '%references%') AND EXISTS (
            SELECT 1 FROM object WHERE tbl_name = ?1 COLLATE NOCASE AND name NOT GLOB 'schema_change_*'
                AND (?2 OR type = 'trigger' OR sql LIKE '%conflict%replace%'))
"""


class Batch:
    """Collects the rows for one statement. `run` must be in a transaction. The methods raise what it raises."""

    def __init__(
        self, statement: Statement, run: Callable[[Statement, tuple[Value, ...]], Result], *, foreign_keys: bool
    ) -> None:
        self.rows_affected = 0
        self.has_ended_together = False
        """Whether the last row was sent together with others."""
        self._is_safe = None if foreign_keys else True  # Whether a batch fails whenever one of its rows would.
        self._statement = statement
        self._run = run
        self._around = _around_row(statement)
        self._max_rows = 1 if self._around is None else min(_MAX_ROWS, _MAX_VALUES // len(statement.parameters))
        self._rows: list[tuple[Value, ...]] = []
        self._bytes = 0

    def add(self, values: tuple[Value, ...]) -> None:
        size = sum(len(value) for value in values if isinstance(value, str | bytes))
        if self._bytes + size > _MAX_BYTES:
            self.flush()
        self._rows.append(values)
        self._bytes += size
        if len(self._rows) >= self._max_rows:
            self.flush()

    def flush(self) -> None:
        rows = self._rows
        self._rows = []
        self._bytes = 0
        if rows:
            self.has_ended_together = len(rows) >= _MIN_ROWS and self._insert_together(rows)
        if not self.has_ended_together:
            for values in rows:
                self.rows_affected += self._run(self._statement, values).rows_affected

    def _insert_together(self, rows: list[tuple[Value, ...]]) -> bool:
        """Return False if nothing was inserted. As in sqlite3, the rows before a failing one must stay."""
        assert self._around is not None
        if self._is_safe is None:
            self._is_safe = not self._may_hide_violation()
        if not self._is_safe:
            return False
        row = f"({','.join('?' * len(rows[0]))})"
        try:
            together = statements.read(",".join([row] * len(rows)).join(self._around))
        except errors.Refused:
            return False
        self._run(statements.read("SAVEPOINT executemany"), ())
        try:
            result = self._run(together, tuple(value for values in rows for value in values))
        except errors.Refused as error:
            try:
                self._run(statements.read("ROLLBACK TO executemany"), ())
            except errors.DbAccessorError:  # The error has ended the transaction.
                raise error from None
            result = None
        self._run(statements.read("RELEASE executemany"), ())
        self.rows_affected += result.rows_affected if result else 0
        return result is not None

    def _may_hide_violation(self) -> bool:
        sql = self._statement.sql
        _, table = tokens.target(sql, self._statement.verb)
        overwrites = any(token.is_word("REPLACE", "UPDATE") for token in tokens.split(sql))
        return bool(self._run(statements.read(_MAY_HIDE_VIOLATION), (table, int(overwrites))).returned.scalar())


def can_read_ahead(many: object) -> bool:
    """Return False for an iterator. After an error, a program may go on with it, and would miss the rows of a batch."""
    return isinstance(many, list | tuple)


@functools.lru_cache(maxsize=32)
def _around_row(statement: Statement) -> tuple[str, str] | None:
    """Return the text before and after the row, if the statement inserts one row that has only its parameters."""
    found = tokens.split(statement.sql)
    count = len(statement.parameters)
    at = next((at for at, token in enumerate(found) if token.is_word("VALUES")), len(found))
    row = found[at + 1 : at + 2 * count + 2]
    rest = found[at + 2 * count + 2 :]
    is_plain = (
        found[0].is_word("INSERT", "REPLACE")
        and not statement.returning
        and not any(token.is_word("SELECT") for token in found)
        and [token.text for token in row[::2]] == ["(", *[","] * (count - 1), ")"]
        and [(token.kind, token.text) for token in row[1::2]]
        == [("named", name) if name else ("mark", "?") for name in statement.parameters]
        and not any(token.kind in ("named", "mark") for token in rest)
        and (not rest or rest[0].is_word("ON"))
    )
    return (statement.sql[: row[0].start], statement.sql[row[-1].end :]) if count and is_plain else None
