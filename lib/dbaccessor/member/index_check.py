"""Repairs computed indexes (`dbaccessor.sql.computed_indexes`) after the leader's version of SQLite has changed.

The controller database's `user_version` has the version for which all indexes are known to be right, or 0. A member
with another version than the leader's serves no local reads, so only the leader's matters.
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
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.sql import computed_indexes
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_ROUND_SECONDS: Final = 2.0
_REQUEST_SECONDS: Final = 10.0
_TABLE_SECONDS: Final = 600.0
_VERSIONS: Final = (
    "SELECT user_version, sqlite_version() FROM pragma_user_version, sqlite_schema WHERE name = 'namespace_list'"
)


@dataclass(kw_only=True)
class IndexCheck:
    """Checks once each time this member becomes the leader. That is one query, unless the version has changed."""

    connector: Connector
    cluster_view: Callable[[], ClusterView]

    async def run(self) -> None:
        has_checked = False
        while True:
            await ticks.next_tick(_ROUND_SECONDS)
            if not self.cluster_view().leading:
                has_checked = False
            elif not has_checked:
                try:
                    await self.check()
                    has_checked = True
                except (errors.DbAccessorError, OSError) as error:
                    log.debug("cannot check the indexes yet: %s", error)

    async def check(self) -> None:
        """Repair all databases if necessary. Raises DbAccessorError."""
        # A change of leader breaks this connection, so the version is only recorded if one leader did all the work.
        async with self._connect(CONTROLLER) as controller:
            rows = (await controller.query(_VERSIONS, deadline_seconds=_REQUEST_SECONDS)).rows
            if not rows or rows[0][0] == computed_indexes.version_number(version := str(rows[0][1])):
                return
            # If this is interrupted, the indexes are right for neither version.
            await controller.execute("PRAGMA user_version = 0", deadline_seconds=_REQUEST_SECONDS)
            listed = await controller.query("SELECT namespace FROM namespace_list", deadline_seconds=_REQUEST_SECONDS)
            results = [await self._repair(str(name), version) for (name,) in ((CONTROLLER,), *listed.rows)]
            if all(results):
                await controller.execute(computed_indexes.record_version(version), deadline_seconds=_REQUEST_SECONDS)

    async def _repair(self, name: str, version: str) -> bool:
        """Rebuild the computed indexes of each table that fails an integrity check. Return whether that succeeded."""
        problems: list[str] = []
        indexes: dict[str, list[str]] = {}
        with _noting_refusal("the schema", problems):
            async with self._connect(name) as connection:
                rows = await connection.query(computed_indexes.QUERY, deadline_seconds=_TABLE_SECONDS)
            for table, index in rows.rows:
                indexes.setdefault(str(table), []).append(str(index))
        for table, names in indexes.items():
            with _noting_refusal(table, problems):
                await self._repair_table(name, table, names)
        if problems:
            log.warning(
                "%s: cannot rebuild some indexes for SQLite %s, so queries may miss rows (%s): correct the cause and"
                " run REINDEX, or back up and restore, which rebuilds indexes of any size",
                name,
                version,
                "; ".join(problems),
            )
        return not problems

    async def _repair_table(self, name: str, table: str, indexes: list[str]) -> None:
        async with self._connect(name) as connection:
            # Unlike REINDEX, this does not block writes.
            query = "SELECT * FROM pragma_integrity_check(?) LIMIT 1"
            if (await connection.query(query, (table,), deadline_seconds=_TABLE_SECONDS)).scalar() != "ok":
                for index in indexes:
                    await connection.execute(computed_indexes.rebuild(index), deadline_seconds=_TABLE_SECONDS)
                log.warning("%s: rebuilt %s, because the version of SQLite has changed", name, ", ".join(indexes))

    @contextlib.asynccontextmanager
    async def _connect(self, name: str) -> AsyncIterator[Connection]:
        """Connect outside the pool, which would keep the connection open and count its queries as a program's."""
        deadline = asyncio.get_running_loop().time() + _REQUEST_SECONDS
        with contextlib.closing(await self.connector.to_leader(deadline=deadline)) as connection:
            await connection.open_database(name, deadline_seconds=_REQUEST_SECONDS)
            yield connection


@contextlib.contextmanager
def _noting_refusal(subject: str, problems: list[str]) -> Iterator[None]:
    """Catch an error that a retry would not cure, and add it to `problems`."""
    try:
        yield
    except errors.LATER:
        raise
    except errors.Refused as error:
        problems.append(f"{subject}: {error}")
