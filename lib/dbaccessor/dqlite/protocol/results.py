"""Result types: what a statement changed, and the rows that a query returned."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import Value
from dbaccessor.sql.rows import Rows as Rows
from dbaccessor.sql.statements import Statement

MAX_RESULT_BYTES = 64 << 20
NO_ROWS = Rows((), ())
# Above this bit, a node's row count has the rows that triggers and foreign keys have changed (engine/src/client.h).
INDIRECT_SHIFT = 32

# libdqlite 1.18.1 responds to a query without columns with this failure message, although it has executed the query.
NO_COLUMNS = "not an error"


@dataclass(slots=True)
class Rowid:
    """The mutable value behind `Result.last_insert_id`. A replay may change it until the program has read it."""

    value: int | None
    is_read: bool = field(default=False, compare=False)


@dataclass(frozen=True)
class Result:
    """What one statement changed.

    `last_insert_id` is the rowid of the last row that the statement inserted, None if it inserted no row. So it is
    None after an upsert (ON CONFLICT DO UPDATE) that has updated its row: use RETURNING to get the id in both cases.
    It is also None if the upsert or the schema calls `last_insert_rowid()`, and the new row's id equals that value.
    `rows_affected` does not count rows that triggers and foreign keys changed. `returned` has the rows of RETURNING.
    """

    last_insert_id: int | None
    rows_affected: int
    returned: Rows = field(default=NO_ROWS, repr=False)
    _indirect_changes: int = field(default=0, repr=False, compare=False, kw_only=True)

    @classmethod
    def of(cls, statement: Statement, answer: wire.Result, returned: Rows = NO_ROWS) -> Result:
        # The node repeats an earlier row count or insert id if this statement sets none. Discard such stale values.
        indirect_changes, affected = divmod(answer.rows_affected if statement.counts_rows else 0, 1 << INDIRECT_SHIFT)
        has_rowid = affected and (statement.inserts or statement.wants_rowid)
        return cls(answer.last_insert_id if has_rowid else None, affected, returned, _indirect_changes=indirect_changes)

    def _with_types(self, types: tuple[str, ...]) -> TypedResult:
        return TypedResult(
            self._rowid.value, self.rows_affected, self.returned, types, _indirect_changes=self._indirect_changes
        )

    @property
    def _rowid(self) -> Rowid:
        rowid: Rowid = self.__dict__["rowid"]
        return rowid

    def _read_rowid(self) -> int | None:
        self._rowid.is_read = True
        return self._rowid.value

    def _store_rowid(self, value: int | None) -> None:
        self.__dict__["rowid"] = Rowid(value)


# Assigned after the class is created, so that `last_insert_id` remains a dataclass field.
Result.last_insert_id = property(Result._read_rowid, Result._store_rowid)  # type: ignore[assignment]


@dataclass(frozen=True)
class TypedResult(Result):
    """The result of `Statement.with_types`: it also has the declared type of each column, "" for none."""

    declared_types: tuple[str, ...] = ()


# A callback that receives the rows of one response part.
type Sink = Callable[[tuple[tuple[Value, ...], ...]], None]
