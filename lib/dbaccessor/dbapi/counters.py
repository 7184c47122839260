"""Emulates SQLite's per-connection counters in the client, because the leader's connections are pooled."""

from __future__ import annotations

import functools
import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.dqlite.protocol.results import Result, Rowid
from dbaccessor.dqlite.protocol.series import Script, Series, SeriesResult
from dbaccessor.sql import counters, statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.tokens import Token

_HAS_ROWID: Final = "SELECT 1 FROM pragma_table_list(?) WHERE type <> 'view' AND NOT wr"

type Query = Callable[[str, str], Rows]


class LastRowid(NamedTuple):
    """The value of `last_insert_rowid()` at one moment.

    The node reports the rowid 0 after an insert into a view or a WITHOUT ROWID table, but also for a real row 0.
    """

    nonzero: Result
    """The last insert for which the node reported a nonzero rowid."""
    tables_with_zero: frozenset[str] = frozenset()
    """The tables targeted by later inserts."""

    def read(self, query: Query) -> int | None:
        """Return the rowid, or None if the node has not reported it. Any later replay must produce the same rowid."""
        rowid = self.nonzero.last_insert_id
        return 0 if rowid == 0 or any(query(_HAS_ROWID, table) for table in self.tables_with_zero) else rowid


class Counters:
    """`last_insert_rowid()`, `changes()` and `total_changes()` of one connection."""

    def __init__(self) -> None:
        self.changes = 0
        self.total_changes = 0
        self.last_rowid = LastRowid(Result(0, 0))
        self._unknown: dict[str, str] = {}  # The SQL functions that are rejected, each with the reason.

    def forget(self) -> None:
        """Reject each SQL function until a statement has set it, because the connection has a new user."""
        self._unknown = dict(counters.UNSET_REASONS)

    def read(self, query: Query) -> dict[str, int | str | None]:
        """Return the value of each SQL function, or the reason why it is unknown."""
        rowid = self.last_rowid.read(query)
        values = {counters.ROWID: rowid, counters.CHANGES: self.changes, counters.TOTAL_CHANGES: self.total_changes}
        return {**values, **self._unknown}

    def note(self, statement: Statement, result: Result) -> bool:
        """Record a successful statement that `counts_rows`. Return whether the node reported a new rowid."""
        self.total_changes += result.rows_affected + result._indirect_changes
        self.changes = result.rows_affected
        self._unknown.pop(counters.CHANGES, None)
        if statement.verb not in ("INSERT", "REPLACE") or not result.rows_affected:
            return False
        # In a job, an upsert that has only updated reports None.
        has_rowid = bool(result._rowid.value) if statement.is_upsert else result._rowid.value != 0
        if has_rowid:
            self.last_rowid = LastRowid(result)
            if result._rowid.value is not None:
                self._unknown.pop(counters.ROWID, None)
        elif statement.inserts:  # An upsert also reports 0 if it has only updated.
            nonzero, tables = self.last_rowid
            self.last_rowid = LastRowid(nonzero, tables | {_table_of(statement.sql, statement.verb)})
        return has_rowid

    def rowid_for_leader(self, query: Query) -> Rowid | None:
        """Return `last_insert_rowid()`, if it is known. If possible, this leaves a replay free to change it."""
        if counters.ROWID in self._unknown:
            return None
        nonzero, tables_with_zero = self.last_rowid
        return Rowid(self.last_rowid.read(query)) if tables_with_zero else nonzero._rowid

    def note_series(self, series: Series, result: SeriesResult) -> bool:
        """Record the steps of a series. Return whether the node reported a new rowid."""
        has_rowid = False
        if result.counts:
            has_rowid = self.note(series.statement, result)
            self.changes = result.counts[-1]
        if isinstance(series, Script) and result.rows_affected:  # The node began with our rowid, so even 0 is right.
            self.last_rowid = LastRowid(result)
        if result.error is not None:
            self.note_failure(series.statement)
        return has_rowid

    def note_failure(self, statement: Statement) -> None:
        """Record a failed statement that `counts_rows`. The node does not report how far it got."""
        self._unknown[counters.CHANGES] = "the last write failed: use the rowcount of a successful one"
        if _continues_after_insert(statement, tokens.split(statement.sql)):
            self._unknown[counters.ROWID] = "the last insert failed, possibly after some of its rows: use RETURNING"


class CounterCalls(rewriting.Rewrite):
    """Replaces calls to the three counter functions with their values.

    `read` returns None for a value that only the leader can know. The leader knows it only while `is_known_to_leader`
    returns True.
    """

    triggers = ("last_insert_rowid", "changes")
    sees_definitions = True  # For CREATE TABLE AS.

    def __init__(
        self, read: Callable[[], Mapping[str, int | str | None]], is_known_to_leader: Callable[[], bool]
    ) -> None:
        self._read = read
        self._is_known_to_leader = is_known_to_leader

    def applies_to(self, sql: str) -> bool:
        return bool(statements.read(sql).called_counters)

    def edits(self, sql: str, found: Sequence[Token]) -> Iterator[Edit]:
        statement = statements.read(sql)
        if statement.verb == "CREATE":
            raise NotSupportedError("CREATE TABLE AS cannot read the connection's counters: pass the value instead")
        values = self._read()
        for counter in sorted(statement.called_counters):
            if isinstance(reason := values[counter], str):
                raise NotSupportedError(counters.describe_unavailable(counter, reason))
        for name, closing in counters.calls(found):
            counter = name.text.upper()
            if (value := values[counter]) is None:
                if not self._is_known_to_leader():
                    raise NotSupportedError(f"{counter.lower()}() is not available after this write: use RETURNING")
            elif counter == counters.ROWID and _continues_after_insert(statement, found):
                # The node's value is 0 until this transaction has inserted a row.
                yield Edit(name.start, closing.end, f"coalesce(nullif(last_insert_rowid(), 0), {value})")
            else:
                yield Edit(name.start, closing.end, f"(/*{counter}*/0 + {value})")


def _continues_after_insert(statement: Statement, sql_tokens: Sequence[Token]) -> bool:
    """Return whether the statement may evaluate an expression after it has inserted a row."""
    if statement.verb not in ("INSERT", "REPLACE"):
        return False
    outer = [token for token in sql_tokens if not token.depth]
    has_rows = any(rewriting.is_sign(a, ")") and rewriting.is_sign(b, ",") for a, b in itertools.pairwise(outer))
    return has_rows or any(token.is_word("SELECT", "RETURNING") for token in outer)


@functools.lru_cache(32)
def _table_of(sql: str, verb: str) -> str:
    return tokens.target(sql, verb)[1]
