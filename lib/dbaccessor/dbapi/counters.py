"""The counters that SQLite keeps for a connection. We keep them here, because the leader's connections are pooled."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Final, NamedTuple

from dbaccessor.client.transaction_state import TransactionState
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Statement

_HAS_ROWID: Final = "SELECT 1 FROM pragma_table_list(?) WHERE type <> 'view' AND NOT wr"

Query = Callable[[str, str], Rows]


class LastRowid(NamedTuple):
    """The value of `last_insert_rowid()` at one moment.

    The node reports the rowid 0 after an insert into a view or a WITHOUT ROWID table, but also for a real row 0.
    """

    nonzero: Result
    """The last insert for which the node has not reported 0."""
    tables_with_zero: frozenset[str] = frozenset()
    """The targets of the later inserts."""

    def read(self, query: Query) -> int | None:
        """Return the rowid, or None if the node has not told it. A replay must find the same one from now on."""
        rowid = self.nonzero.last_insert_id
        return 0 if rowid == 0 or any(query(_HAS_ROWID, table) for table in self.tables_with_zero) else rowid


class Counters:
    """`last_insert_rowid()`, `changes()` and `total_changes()` of one connection."""

    def __init__(self) -> None:
        self.changes = 0
        self.total_changes = 0
        self.inserted = Result(0, 0)
        """The result of the last statement that has inserted a row."""
        self.last_rowid = LastRowid(self.inserted)

    def read(self, query: Query) -> dict[str, int | None]:
        """Return the value of each SQL function."""
        rowid = self.last_rowid.read(query)
        return {"LAST_INSERT_ROWID": rowid, "CHANGES": self.changes, "TOTAL_CHANGES": self.total_changes}

    def note(self, statement: Statement, result: Result, transaction: TransactionState) -> None:
        """Note a statement that `counts_rows`, and has succeeded."""
        self.total_changes += result.rows_affected
        self.changes = result.rows_affected
        if statement.verb not in ("INSERT", "REPLACE") or not result.rows_affected:
            return
        if statement.inserts or result._rowid.value != 0:
            self.inserted = result
        if result._rowid.value != 0:
            self.last_rowid = LastRowid(result)
            transaction.has_inserted = True
        elif statement.inserts:  # An upsert also reports 0 if it has only updated.
            nonzero, tables = self.last_rowid
            self.last_rowid = LastRowid(nonzero, tables | {_table_of(statement.sql, statement.verb)})


@functools.lru_cache(32)
def _table_of(sql: str, verb: str) -> str:
    return tokens.target(sql, verb)[1]
