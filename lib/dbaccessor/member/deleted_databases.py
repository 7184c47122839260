"""Frees the memory of deleted databases that could not be shrunk when they were deleted. Runs on the leader."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio import shrinking
from dbaccessor.client.aio.namespaces import CONTROLLER, Databases
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_ROUND_SECONDS: Final = 10.0
_QUERY_SECONDS: Final = 2.0
_HAS_TABLE: Final = f"SELECT 1 FROM sqlite_schema WHERE name = '{shrinking.POSTPONED}'"
_SELECT_POSTPONED: Final = f"SELECT namespace, token FROM {shrinking.POSTPONED}"
_DELETE_POSTPONED: Final = f"DELETE FROM {shrinking.POSTPONED} WHERE namespace = ? AND token = ?"


@dataclass(kw_only=True)
class DeletedDatabases:
    """Processes the table that `shrinking.postpone` writes. An idle leader sends no queries."""

    databases: Databases
    cluster_view: Callable[[], ClusterView]
    commit_index: Callable[[], int | None]

    async def run(self) -> None:
        finished_index = None
        while True:
            await ticks.next_tick(_ROUND_SECONDS)
            if not self.cluster_view().leading or (index := self.commit_index()) == finished_index:
                continue
            try:
                postponed = await self._list_postponed()
                for name, token in postponed.items():
                    if await shrinking.shrink(self.databases.connector, name):
                        await self.databases.database(CONTROLLER).execute(_DELETE_POSTPONED, (name, token))
                finished_index = None if postponed else index
            except errors.DbAccessorError as error:
                log.debug("cannot free the memory of deleted databases yet: %s", error)

    async def _list_postponed(self) -> dict[str, int]:
        """Read the table outside the pool, which would keep the connection open and count this as a program query."""
        deadline = asyncio.get_running_loop().time() + _QUERY_SECONDS
        with closing(await self.databases.connector.to_leader(deadline=deadline)) as connection:
            await connection.open_database(CONTROLLER, deadline_seconds=retry.left(deadline))
            if not (await connection.query(_HAS_TABLE, deadline_seconds=retry.left(deadline))).rows:
                return {}
            result = await connection.query(_SELECT_POSTPONED, deadline_seconds=retry.left(deadline))
        return {str(name): int(token) for name, token in result.rows}
