"""Runs the writes of an `executemany` or a script in few requests, with the same outcome as one at a time.

The DB-API, asyncio and `dbaccessor sql` all use this module. See docs/contribute/client-internals.md.
"""

from __future__ import annotations

import collections
import dataclasses
import functools
import itertools
import time
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from dbaccessor import errors
from dbaccessor.dqlite.protocol import series
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.sql.writes import Form, Template, Write

MAX_WRITES: Final = 3000
MAX_BYTES: Final = 1 << 20
_MIN_WRITES: Final = 3  # A series takes two round trips.
_MAX_ROWS: Final = 250  # For one INSERT.
_MAX_VALUES: Final = 4000
_MIN_JOINED: Final = 8
_MAX_JOINED: Final = 64
_MIN_BATCH_TO_JOIN: Final = 32  # In a smaller batch, joining saves less time than `_MAY_MISCOUNT` takes.
_SLOW_WRITE_SECONDS: Final = series.JOINED_WRITE_SECONDS / 2
_SHRINK_FACTOR: Final = 8
# INSERTs of one row can be joined even if their tables differ, because the row count of each is known.
_ONE_ROW: Final = "one row"

_OBJECTS: Final = (
    "WITH object AS (SELECT 'main' AS db, * FROM main.sqlite_schema UNION ALL SELECT 'temp', * FROM temp.sqlite_schema)"
)
# In a series, the writes after a failing one also run, and are then rolled back. None of them may end the transaction.
_MAY_END_TRANSACTION: Final = """
    EXISTS (
        SELECT 1 FROM object WHERE sql LIKE '%rollback%' AND upper(sql) GLOB '*[^A-Z0-9_]ROLLBACK[^A-Z0-9_]*'
            AND (type = 'trigger' OR sql LIKE '%conflict%rollback%' OR sql LIKE '%raise%rollback%'))
"""
# SQLite checks foreign keys at the end of a statement, so a later row of an INSERT could hide an earlier row's
# violation. That needs a table that refers to itself, or else a trigger, or rows that overwrite others, or a later
# row whose own error ends the transaction.
_MAY_HIDE_VIOLATION: Final = f"""
    EXISTS (
        SELECT 1 FROM pragma_foreign_key_list(:table)
        WHERE "table" = :table COLLATE NOCASE OR :rolls_back OR {_MAY_END_TRANSACTION})
    OR EXISTS (SELECT 1 FROM object WHERE sql LIKE '%references%') AND EXISTS (
        SELECT 1 FROM object WHERE tbl_name = :table COLLATE NOCASE AND name NOT GLOB 'schema_change_*'
            AND (:deletes OR :updates OR type = 'trigger' OR sql LIKE '%conflict%replace%'))
"""
# total_changes() also counts the rows that triggers, virtual tables and foreign key actions change. And a table's
# ON CONFLICT IGNORE makes `Form.inserts_one_row` untrue.
_MAY_MISCOUNT: Final = """
    EXISTS (
        SELECT 1 FROM object WHERE tbl_name = :table COLLATE NOCASE
            AND (type = 'trigger' OR sql LIKE 'CREATE VIRTUAL%' OR :one_row AND sql LIKE '%conflict%ignore%'))
    OR :foreign_keys AND EXISTS (
        SELECT 1 FROM object AS child, pragma_foreign_key_list(child.name, child.db) AS key
        WHERE (child.sql LIKE '%references%delete%' OR child.sql LIKE '%references%update%')
            AND key."table" = :table COLLATE NOCASE
            AND (:updates AND key.on_update NOT IN ('NO ACTION', 'RESTRICT')
                OR key.on_delete NOT IN ('NO ACTION', 'RESTRICT') AND (:deletes OR EXISTS (
                    SELECT 1 FROM object WHERE name = :table COLLATE NOCASE AND sql LIKE '%conflict%replace%'))))
"""


class Target(Protocol):
    """An open transaction, or one that its first write begins. Its methods raise the errors of `dbaccessor.errors`."""

    @property
    def foreign_keys(self) -> bool: ...

    @property
    def has_series(self) -> bool:
        """Whether `run_series` is available. In a job it is not, so only multi-row INSERTs combine writes."""

    def stays_on_replica(self, write_count: int) -> bool:
        """Return whether this many writes should run on the replica, one by one, rather than joined on the leader."""

    async def run_alone(self, write: Write) -> int:
        """Run a write with all the checks of a single statement, and return the number of rows that it changed."""

    async def run(self, statement: Statement, values: tuple[Value, ...]) -> Result: ...

    async def run_series(self, calls: Sequence[Call]) -> list[Result]:
        """Return the results of the leading calls that have run. The others have had no effect."""


class Batch:
    """Collects writes, and runs them on `flush`.

    `report` receives the row count of each write that did not run alone. That rules out combining some of them.
    """

    def __init__(self, target: Target, report: Callable[[list[int]], None] | None = None) -> None:
        self.rows_affected = 0
        self._target = target
        self._report = report
        self._writes: list[Write] = []
        self._bytes = 0
        self._is_combinable: dict[Form, bool] = {}
        self._may_end_transaction: bool | None = None
        self._flushed_count = 0

    def __len__(self) -> int:
        return len(self._writes)

    def try_add(self, write: Write) -> bool:
        """Add a write, unless the batch must be flushed first. An empty batch accepts any write."""
        size = self._bytes + write.size
        if self._writes and (size > MAX_BYTES or len(self._writes) >= MAX_WRITES):
            return False
        self._writes.append(write)
        self._bytes = size
        return True

    async def flush(self) -> None:
        """Run the writes in order. If one fails, raise its error, keep the earlier ones, and discard the others."""
        writes, self._writes = self._writes, []  # One line, so that a signal handler's statement cannot send them too.
        self._bytes = 0
        self._is_combinable = {}  # Other statements may have changed the schema.
        self._may_end_transaction = None
        self._flushed_count = len(writes)
        # A series continues after a failure, so it must not reach a statement that may take much longer.
        for _, similar_writes in itertools.groupby(writes, lambda write: write.template.workload):
            await self._run_similar(list(similar_writes))

    async def _run_similar(self, writes: Sequence[Write]) -> None:
        position = 0
        limit = len(writes)
        is_fast = False
        while position < len(writes):
            part = writes[position : position + limit]
            # The first write takes the write lock, and passes the connection's checks for all. Slow writes continue
            # to run alone, so that each has its own timeout.
            if not is_fast or len(part) < _MIN_WRITES:
                started_at = time.monotonic()
                self.rows_affected += await self._target.run_alone(part[0])
                is_fast = time.monotonic() - started_at < _SLOW_WRITE_SECONDS
                position += 1
            elif count := await self._run_together(part):
                position += count
            else:
                limit = max(1, len(part) // _SHRINK_FACTOR)  # Close in on the write that fails.

    async def _run_together(self, writes: Sequence[Write]) -> int:
        """Run some of the leading writes, and return their number. Zero means that the attempt had no effect."""
        template = writes[0].template
        can_insert_together = template.around_row is not None and await self._can_combine(template)
        if self._target.has_series and not template.form.may_end_transaction:
            if self._may_end_transaction is None:
                await self._can_combine(template)
            if not self._may_end_transaction:
                return await self._run_series(writes)
        if can_insert_together:
            return await self._insert_in_savepoint(writes[: min(len(writes) - 1, _rows_per_insert(template))])
        self.rows_affected += await self._target.run_alone(writes[0])
        return 1

    async def _run_series(self, writes: Sequence[Write]) -> int:
        groups = await self._plan(writes)
        results = await self._target.run_series(series.take_fitting(map(_combine, groups)))
        self.rows_affected += sum(result.rows_affected for result in results)
        finished = list(zip(groups, results, strict=False))
        if self._report is not None:
            counts = ([result.rows_affected] if len(group) == 1 else [1] * len(group) for group, result in finished)
            self._report(list(itertools.chain.from_iterable(counts)))
        return sum(len(group) for group, _ in finished)

    async def _plan(self, writes: Sequence[Write]) -> list[Sequence[Write]]:
        """Group the leading writes for one series. The last one stays alone, so that it sets `changes()`."""
        keys = await self._choose_keys(writes)
        groups: list[Sequence[Write]] = []
        requests = 1
        end = 0
        for key, same_key in itertools.groupby(keys[:-1]):
            start, end = end, end + len(list(same_key))
            template = writes[start].template
            if key is not None and template.around_row:
                size, requests_each = _rows_per_insert(template), 1
            elif key is not None and end - start >= _MIN_JOINED:
                size, requests_each = _MAX_JOINED, series.JOINED_REQUESTS
            else:
                size, requests_each = 1, 1
            for position in range(start, end, size):
                if (requests := requests + requests_each) > series.MAX_REQUESTS:
                    return [*groups, [writes[position]]]
                groups.append(writes[position : min(position + size, end)])
        return [*groups, [writes[end]]]

    async def _choose_keys(self, writes: Sequence[Write]) -> list[object]:
        """Return a key for each leading write that a series can run. Neighbours that share a key can be combined."""
        templates = [write.template for write in writes]
        keys: dict[Template, object] = {}
        for template, count in collections.Counter(templates).items():
            form = template.form
            if form.may_end_transaction:
                del templates[templates.index(template) :]
                break
            is_worth_asking = count >= _MIN_JOINED or form in self._is_combinable
            if is_worth_asking and await self._can_combine(template):
                keys[template] = _ONE_ROW if form.inserts_one_row else form
        return list(map(keys.get, templates))

    async def _can_combine(self, template: Template) -> bool:
        """Return whether the schema allows combining writes of this form. This also sets `_may_end_transaction`."""
        form = template.form
        if form not in self._is_combinable:
            arguments = {
                "table": form.table,
                "deletes": form.may_delete,
                "updates": form.may_update,
                "one_row": form.inserts_one_row,
                "rolls_back": form.may_end_transaction,
                "foreign_keys": self._target.foreign_keys,
            }
            query = _schema_query(self._obstacle_to_combining(template))
            may_end_transaction, has_obstacle = (await self._target.run(query, query.bind(arguments))).returned.one()
            self._may_end_transaction = bool(may_end_transaction)
            self._is_combinable[form] = not has_obstacle
        return self._is_combinable[form]

    def _obstacle_to_combining(self, template: Template) -> str:
        """Return an SQL expression that is true if the writes of this template need a request each."""
        if template.around_row:
            return _MAY_HIDE_VIOLATION if self._target.foreign_keys else "0"
        has_unknown_count = self._report is not None and not template.form.inserts_one_row
        is_small = self._flushed_count < _MIN_BATCH_TO_JOIN
        if is_small or has_unknown_count or self._target.stays_on_replica(self._flushed_count):
            return "1"
        return _MAY_MISCOUNT

    async def _insert_in_savepoint(self, writes: Sequence[Write]) -> int:
        template = writes[0].template
        statement = dataclasses.replace(template.statement, sql=template.with_rows(len(writes)))
        await self._target.run(statements.read("SAVEPOINT executemany"), ())
        try:
            result = await self._target.run(statement, series.all_values(writes))
        except errors.Refused as error:
            try:
                await self._target.run(statements.read("ROLLBACK TO executemany"), ())
            except errors.DbAccessorError:  # The error has ended the transaction.
                raise error from None
            result = None
        await self._target.run(statements.read("RELEASE executemany"), ())
        self.rows_affected += result.rows_affected if result else 0
        return len(writes) if result else 0


def _rows_per_insert(template: Template) -> int:
    return max(1, min(_MAX_ROWS, _MAX_VALUES // len(template.statement.parameters)))


def _combine(group: Sequence[Write]) -> Call:
    template = group[0].template
    if len(group) == 1:
        return series.call_of(group[0])
    if template.around_row:
        return Call(template.statement, series.all_values(group), template.with_rows(len(group)))
    return series.Joined(group)


@functools.cache
def _schema_query(obstacle: str) -> Statement:
    return statements.read(f"{_OBJECTS} SELECT {_MAY_END_TRANSACTION}, {obstacle}")
