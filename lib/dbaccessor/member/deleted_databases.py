"""Lets the leader free the memory of the deleted databases that could not shrink at their deletion."""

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
_POSTPONED: Final = f"SELECT namespace, token FROM {shrinking.POSTPONED}"
_FORGET: Final = f"DELETE FROM {shrinking.POSTPONED} WHERE namespace = ? AND token = ?"


@dataclass(kw_only=True)
class DeletedDatabases:
    """Works through the table that `shrinking.postpone` writes. An idle leader sends no query."""

    databases: Databases
    cluster_view: Callable[[], ClusterView]
    commit_index: Callable[[], int | None]

    async def run(self) -> None:
        done_at = None
        while True:
            await ticks.next_tick(_ROUND_SECONDS)
            view = self.cluster_view()
            if not (view.leading and view.own.all_can_shrink) or (index := self.commit_index()) == done_at:
                continue
            try:
                postponed = await self._list_postponed()
                for name, token in postponed.items():
                    if await shrinking.shrink(self.databases.connector, name):
                        await self.databases.database(CONTROLLER).execute(_FORGET, (name, token))
                done_at = None if postponed else index
            except errors.DbAccessorError as error:
                log.debug("cannot free the memory of deleted databases yet: %s", error)

    async def _list_postponed(self) -> dict[str, int]:
        """Use no pool, because a pool would keep the connection open, and count the query as one of the program's."""
        deadline = asyncio.get_running_loop().time() + _QUERY_SECONDS
        with closing(await self.databases.connector.to_leader(deadline=deadline)) as connection:
            await connection.open_database(CONTROLLER, deadline_seconds=retry.left(deadline))
            if not (await connection.query(_HAS_TABLE, deadline_seconds=retry.left(deadline))).rows:
                return {}
            found = await connection.query(_POSTPONED, deadline_seconds=retry.left(deadline))
        return {str(name): int(token) for name, token in found.rows}
