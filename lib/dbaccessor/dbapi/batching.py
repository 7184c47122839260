"""Runs `executemany` without a round trip for each row.

For a plain INSERT, many rows are combined into one statement. Other writes are sent as a series of requests.
"""

from __future__ import annotations

import collections
import functools
import time
from collections.abc import Callable, MappingView
from typing import Final

from dbaccessor import errors
from dbaccessor.dbapi.transactions import Transactions
from dbaccessor.dqlite.protocol import series
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value

_MIN_ROWS: Final = 4  # A batch takes three round trips.
_MAX_VALUES: Final = 4000
# Rows from a slow iterator are flushed after this long, because the leader aborts an idle transaction.
_MAX_WAIT_SECONDS: Final = 0.5
# SQLite checks foreign keys at the end of a statement, so a later row of a batch could hide an earlier row's violation.
# That needs a table (?1) that refers to itself, or else a trigger, or rows that overwrite others (?2).
_MAY_HIDE_VIOLATION: Final = """
    WITH object AS (SELECT * FROM main.sqlite_schema UNION ALL SELECT * FROM temp.sqlite_schema)
    SELECT EXISTS (SELECT 1 FROM pragma_foreign_key_list(?1) WHERE "table" = ?1 COLLATE NOCASE)
        OR EXISTS (SELECT 1 FROM object WHERE sql LIKE '%references%') AND EXISTS (
            SELECT 1 FROM object WHERE tbl_name = ?1 COLLATE NOCASE AND name NOT GLOB 'schema_change_*'
                AND (?2 OR type = 'trigger' OR sql LIKE '%conflict%replace%'))
"""
# In a series, the rows after a failing row also run, and are then rolled back. None of them may end the transaction.
_MAY_END_TRANSACTION: Final = """
    SELECT EXISTS (
        SELECT 1 FROM (SELECT sql FROM main.sqlite_schema UNION ALL SELECT sql FROM temp.sqlite_schema)
        WHERE sql LIKE '%rollback%')
"""


class Batch:
    """Collects the rows for one statement, in an open transaction. The methods raise what `Transactions` raises.

    `check_open` raises if the program has closed the connection meanwhile.
    """

    def __init__(
        self, statement: Statement, transactions: Transactions, check_open: Callable[[], None], *, foreign_keys: bool
    ) -> None:
        self.rows_affected = 0
        self._statement = statement
        self._transactions = transactions
        self._run = transactions.run
        self._check_open = check_open
        self._is_safe = None if foreign_keys else True  # Whether one INSERT fails whenever one of its rows would.
        self._fits_series = None if series.fits(statement) else False
        self._prefix_and_suffix = _around_row(statement)
        self._max_rows = series.MAX_CALLS
        if self._prefix_and_suffix is not None:
            self._max_rows = min(self._max_rows, _MAX_VALUES // len(statement.parameters))
        self._rows: list[tuple[Value, ...]] = []
        self._bytes = 0
        self._send_by = time.monotonic() + _MAX_WAIT_SECONDS
        self._failure: errors.DbAccessorError | None = None

    def add(self, values: tuple[Value, ...]) -> None:
        size = len(self._statement.sql) + sum(len(value) for value in values if isinstance(value, str | bytes))
        if self._bytes + size > series.MAX_BYTES:
            self.flush()
        self._rows.append(values)
        self._bytes += size
        if len(self._rows) >= self._max_rows or time.monotonic() >= self._send_by:
            self.flush()

    def flush(self) -> None:
        if (failure := self._failure) is not None:
            raise type(failure)(str(failure), code=failure.code)
        rows, self._rows = self._rows, []  # One line, so that a signal handler's statement cannot send them too.
        self._bytes = 0
        if rows:
            self._check_open()
            self._send(rows)
            self._send_by = time.monotonic() + _MAX_WAIT_SECONDS

    def flush_for_iterator(self) -> None:
        """Flush before a call that the iterator makes. It may catch an error, so every later flush raises it again."""
        try:
            self.flush()
        except errors.DbAccessorError as error:
            # Omit the traceback, which references the connection.
            self._failure = type(error)(str(error), code=error.code)
            raise

    def _send(self, rows: list[tuple[Value, ...]]) -> None:
        self._transactions.check_writable()  # Otherwise the queries below would take a snapshot for a rejected write.
        if len(rows) >= _MIN_ROWS and self._can_insert_together():
            if self._insert_together(rows):
                self._transactions.counters.count_only_last_row()
                return
        elif len(rows) >= _MIN_ROWS and self._fits_series is not False:
            # The first row takes the write lock, and passes the connection's checks for all.
            self.rows_affected += self._run(self._statement, rows.pop(0)).rows_affected
            if self._fits_series is None:
                self._fits_series = not self._run(statements.read(_MAY_END_TRANSACTION), ()).returned.scalar()
            if self._fits_series:
                results = self._transactions.run_series(self._statement, rows)
                self.rows_affected += sum(result.rows_affected for result in results)
                rows = rows[len(results) :]
        for values in rows:
            self.rows_affected += self._run(self._statement, values).rows_affected

    def _can_insert_together(self) -> bool:
        if self._prefix_and_suffix is not None and self._is_safe is None:
            self._is_safe = not self._may_hide_violation()
        return self._prefix_and_suffix is not None and bool(self._is_safe)

    def _insert_together(self, rows: list[tuple[Value, ...]]) -> bool:
        """Insert the rows in one statement. Return False if that fails, having inserted nothing.

        The caller then inserts them one at a time because, as in sqlite3, the rows before a failing one must be kept.
        """
        assert self._prefix_and_suffix is not None
        row = f"({','.join('?' * len(rows[0]))})"
        try:
            statement = statements.read(",".join([row] * len(rows)).join(self._prefix_and_suffix))
        except errors.Refused:
            return False
        self._run(statements.read("SAVEPOINT executemany"), ())
        try:
            result = self._run(statement, tuple(value for values in rows for value in values))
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
    """Return False for an iterator, because a program that resumes it after an error would miss the batched rows."""
    return isinstance(many, list | tuple | set | frozenset | collections.deque | MappingView)


@functools.lru_cache(maxsize=32)
def _around_row(statement: Statement) -> tuple[str, str] | None:
    """Return the text before and after the row, if the statement inserts one row that has only its parameters."""
    sql_tokens = tokens.split(statement.sql)
    count = len(statement.parameters)
    index = next((index for index, token in enumerate(sql_tokens) if token.is_word("VALUES")), len(sql_tokens))
    row = sql_tokens[index + 1 : index + 2 * count + 2]
    rest = sql_tokens[index + 2 * count + 2 :]
    is_plain = (
        sql_tokens[0].is_word("INSERT", "REPLACE")
        and not statement.returning
        and not any(token.is_word("SELECT") for token in sql_tokens)
        and [token.text for token in row[::2]] == ["(", *[","] * (count - 1), ")"]
        and [(token.kind, token.text) for token in row[1::2]]
        == [("named", name) if name else ("mark", "?") for name in statement.parameters]
        and not any(token.kind in ("named", "mark") for token in rest)
        and (not rest or rest[0].is_word("ON"))
    )
    return (statement.sql[: row[0].start], statement.sql[row[-1].end :]) if count and is_plain else None
