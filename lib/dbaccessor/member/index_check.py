"""Repairs computed indexes (`dbaccessor.sql.computed_indexes`) after the leader's SQLite or Python has changed.

Only the leader computes the stored entries, so only its versions matter.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from typing import Final

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.sql import computed_indexes
from dbaccessor.sql.computed_indexes import Index, Versions
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_ROUND_SECONDS: Final = 2.0
_REQUEST_SECONDS: Final = 10.0
_TABLE_SECONDS: Final = 600.0
_CHECK_TABLE: Final = "SELECT * FROM pragma_integrity_check(?)"
_VERSIONS: Final = (
    "SELECT user_version, sqlite_version() FROM pragma_user_version, sqlite_schema WHERE name = 'namespace_list'"
)


@dataclass(kw_only=True)
class IndexCheck:
    """Checks each time this member becomes the leader. That is one query, unless a version has changed."""

    connector: Connector
    cluster_view: Callable[[], ClusterView]

    async def run(self) -> None:
        # An index cannot be checked until a program has had its functions loaded, so new functions repeat the check.
        checked_with: frozenset[str] | None = None
        while True:
            await ticks.next_tick(_ROUND_SECONDS)
            if not self.cluster_view().leading:
                checked_with = None
            elif checked_with != (functions := FUNCTIONS.names()):
                try:
                    await self.check()
                    checked_with = functions
                except (errors.DbAccessorError, OSError) as error:
                    log.debug("cannot check the indexes yet: %s", error)

    async def check(self) -> None:
        """Repair all databases if necessary. Raises DbAccessorError."""
        # A change of leader breaks this connection, so the versions are only recorded if one leader did all the work.
        async with self._connect(CONTROLLER) as controller:
            rows = (await controller.query(_VERSIONS, deadline_seconds=_REQUEST_SECONDS)).rows
            if not rows:
                return
            recorded = Versions.parse(rows[0][0])
            current = Versions.current(rows[0][1])
            if recorded == current:
                return
            is_same_sqlite = recorded.sqlite == current.sqlite
            # If this is interrupted, the indexes are right for neither the old version nor the new one.
            unknown = Versions(current.sqlite if is_same_sqlite else 0, python_minor=0)
            await controller.execute(unknown.record, deadline_seconds=_REQUEST_SECONDS)
            listed = await controller.query("SELECT namespace FROM namespace_list", deadline_seconds=_REQUEST_SECONDS)
            names = (CONTROLLER, *(str(name) for (name,) in listed.rows))
            results = [await self._repair(name, is_same_sqlite) for name in names]
            if all(results):
                await controller.execute(current.record, deadline_seconds=_REQUEST_SECONDS)

    async def _repair(self, name: str, is_same_sqlite: bool) -> bool:
        """Repair the affected indexes of each table that fails an integrity check. Return whether that succeeded."""
        problems: list[str] = []
        tables: dict[str, list[Index]] = {}
        with _noting_refusal("the schema", problems):
            async with self._connect(name) as connection:
                rows = await connection.query(computed_indexes.QUERY, deadline_seconds=_TABLE_SECONDS)
            for index in map(Index._make, rows.rows):
                tables.setdefault(index.table, []).append(index)
        for table, indexes in tables.items():
            with _noting_refusal(table, problems):
                await self._repair_table(name, table, indexes, is_same_sqlite)
        if problems:
            log.warning(
                "%s: cannot check or rebuild some indexes for this leader's SQLite and Python (%s): correct the cause"
                " and run REINDEX, or back up and restore, which rebuilds indexes of any size",
                name,
                "; ".join(problems),
            )
        return not problems

    async def _repair_table(self, name: str, table: str, indexes: list[Index], is_same_sqlite: bool) -> None:
        async with self._connect(name) as connection:
            # This also raises if a function is missing, which is no reason to withdraw an index.
            with_python = [index for index in indexes if await _calls_python(connection, index)]
            affected = with_python if is_same_sqlite else indexes
            if not affected or await _check_table(connection, table) == ["ok"]:
                return
        failures = {index: error for index in affected if (error := await self._rebuild(name, index))}
        if failures:
            async with self._connect(name) as connection:
                await _withdraw_wrong(connection, name, table, failures)

    async def _rebuild(self, name: str, index: Index) -> errors.Refused | None:
        """Rebuild an index. Return the error if a retry would not help."""
        async with self._connect(name) as connection:
            try:
                await connection.execute(index.rebuild, deadline_seconds=_TABLE_SECONDS)
            except errors.LATER:
                raise
            except errors.Refused as error:
                return error
        log.warning("%s: rebuilt %s, because the version of SQLite or Python has changed", name, index.name)
        return None

    @contextlib.asynccontextmanager
    async def _connect(self, name: str) -> AsyncIterator[Connection]:
        """Connect outside the pool, which would keep the connection open and count its queries as a program's."""
        deadline = asyncio.get_running_loop().time() + _REQUEST_SECONDS
        with contextlib.closing(await self.connector.to_leader(deadline=deadline)) as connection:
            if connection.name != self.connector.own_name:
                raise errors.NotLeader(f"{connection.name} has become the leader, and may run another Python")
            await connection.open_database(name, deadline_seconds=_REQUEST_SECONDS)
            yield connection


async def _withdraw_wrong(connection: Connection, name: str, table: str, failures: dict[Index, errors.Refused]) -> None:
    """Withdraw the indexes whose rebuild has failed, except those that are merely too large, and may well be right.

    Raises Refused if one of these remains, and the table still fails its check.
    """
    findings = await _check_table(connection, table)
    remaining_error = None
    for index, error in failures.items():
        is_reported = any(f"index {index.name} " in f"{finding} " for finding in findings)
        if is_reported or computed_indexes.is_caused_by_rows(error.code):
            for sql in ("BEGIN IMMEDIATE", *index.withdrawal, "COMMIT"):
                await connection.execute(sql, deadline_seconds=_TABLE_SECONDS)
            log.warning("%s: %s", name, index.describe_withdrawal(error))
        else:
            remaining_error = error
    if remaining_error is not None and await _check_table(connection, table) != ["ok"]:
        raise remaining_error


async def _calls_python(connection: Connection, index: Index) -> bool:
    """Return whether computing the index calls one of our functions. Raises Refused if a function is missing."""
    program = await connection.query(f"EXPLAIN {index.rebuild}", deadline_seconds=_REQUEST_SECONDS)
    calls = (str(p4) for _, opcode, _, _, _, p4, *_ in program.rows if opcode in ("Function", "PureFunc"))
    return not FUNCTIONS.names().isdisjoint(call.partition("(")[0].lower() for call in calls)


async def _check_table(connection: Connection, table: str) -> list[str]:
    """Return the findings of an integrity check, or ["ok"]. Unlike REINDEX, it does not block writes."""
    try:
        findings = await connection.query(_CHECK_TABLE, (table,), deadline_seconds=_TABLE_SECONDS)
    except errors.Refused as error:
        if error.code != errors.ERROR:
            raise
        return [str(error)]  # An expression has failed for one of the rows.
    return [str(finding) for (finding,) in findings.rows]


@contextlib.contextmanager
def _noting_refusal(subject: str, problems: list[str]) -> Iterator[None]:
    """Catch an error that a retry would not cure, and add it to `problems`."""
    try:
        yield
    except errors.LATER:
        raise
    except errors.Refused as error:
        problems.append(f"{subject}: {error}")
