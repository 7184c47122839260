"""Measures how full each database is, for the metrics and the status.

Only the leader can open a database, so only the leader measures. It reports to the other members which databases are
nearly full, which have many free pages and which are being replaced, so that every member can warn, and the warning
survives a change of leader.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from typing import Final

import msgspec

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.status import DatabaseSize
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_TICK_SECONDS: Final = 2.0
ROUND_SECONDS: Final = 10.0
_QUERY_SECONDS: Final = 2.0
# Each measurement needs a new connection, and a controller may have a thousand databases, so a round measures only the
# fullest ones and the next few of the rest.
_FULLEST_PER_ROUND: Final = 4
_OTHERS_PER_ROUND: Final = 12
# Both lists are included in every response to another member, so they must stay short.
MAX_NEARLY_FULL: Final = 8
_MAX_WITH_FREE_PAGES: Final = 4
_MIN_LISTED_FREE_BYTES: Final = 1 << 20

_LIST_DATABASES: Final = "SELECT namespace FROM namespace_list"
# Free pages do not count towards the limit, because SQLite reuses them before the database grows.
SELECT_SIZE: Final = (
    "SELECT (page_count - freelist_count) * page_size, freelist_count * page_size"
    " FROM pragma_page_count, pragma_freelist_count, pragma_page_size"
)


@dataclass(kw_only=True)
class DatabaseSizes:
    """Tracks the latest known sizes. `commit_index` returns None if the library does not report it.

    On the leader, `known` contains every measured database; on other members, only those in the two lists.
    `nearly_full` is sorted by fullness and `free_pages` by free space, both in descending order.
    """

    connector: Connector
    cluster_view: Callable[[], ClusterView]
    commit_index: Callable[[], int | None]

    def __post_init__(self) -> None:
        self.known: dict[str, DatabaseSize] = {}
        self.nearly_full: tuple[DatabaseSize, ...] = ()
        self.free_pages: tuple[DatabaseSize, ...] = ()
        self.being_replaced: tuple[str, ...] = ()
        # The commit index at each database's last measurement. The database that has waited longest comes first.
        self._measured_at: dict[str, int | None] = {}

    @property
    def names(self) -> set[str]:
        """The databases as last listed, including those that have not been measured yet. Empty on a follower."""
        return set(self._measured_at)

    async def measure(self, name: str, *, deadline_seconds: float = _QUERY_SECONDS) -> DatabaseSize:
        """Ask the leader for the current size of an existing database. Raises DbAccessorError."""
        size_bytes, free_bytes = (await self._query(name, SELECT_SIZE, deadline_seconds)).one()
        return DatabaseSize(name, size_bytes, self._limits().get(name, size_limits.MAX_DATABASE_BYTES), free_bytes)

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        next_round_at = -math.inf
        while True:
            await ticks.next_tick(_TICK_SECONDS)
            view = self.cluster_view()
            if view.leader_answer is not None:
                self._measured_at.clear()
                self.being_replaced = view.leader_answer.being_replaced
                reported_sizes = (*view.leader_answer.nearly_full, *view.leader_answer.free_pages)
                self._update_sizes({size.name: size for size in reported_sizes})
            elif view.leading and loop.time() >= next_round_at:
                next_round_at = ticks.following(loop.time(), ROUND_SECONDS)
                await self.measure_round()

    async def measure_round(self) -> None:
        """Measure the next batch of databases. Send no query if nothing was committed since all were measured."""
        index = self.commit_index()
        sizes = dict(self.known)
        being_replaced = set(self.being_replaced)
        if index is None or set(self._measured_at.values()) != {index}:
            await self._list_databases()
            for name in self._choose(index):
                # An unreadable database also moves to the back of the queue, so that it does not delay the others.
                del self._measured_at[name]
                self._measured_at[name] = None
                try:
                    sizes[name] = await self.measure(name)
                    self._measured_at[name] = index
                    being_replaced.discard(name)
                except errors.DbAccessorError as error:
                    log.debug("cannot measure the size of database %s: %s", name, error)
                    if errors.is_being_replaced(error):
                        being_replaced.add(name)
                        sizes.pop(name, None)
        self.being_replaced = tuple(sorted(being_replaced & self.names))
        limits = self._limits()  # A limit can change without a commit.
        self._update_sizes(
            {
                name: msgspec.structs.replace(size, limit_bytes=limits.get(name, size_limits.MAX_DATABASE_BYTES))
                for name, size in sizes.items()
                if name in self._measured_at
            }
        )

    async def _list_databases(self) -> None:
        """Put new databases at the front of the queue, and forget deleted ones. On error, keep the known ones."""
        try:
            rows = await self._query(CONTROLLER, _LIST_DATABASES, _QUERY_SECONDS)
            names = {CONTROLLER, *(str(row[0]) for row in rows.rows)}
        except errors.DbAccessorError as error:
            log.debug("cannot list the databases: %s", error)
            names = {*self._measured_at, *self.known}
        new = dict.fromkeys(sorted(names - self._measured_at.keys()))
        self._measured_at = new | {name: index for name, index in self._measured_at.items() if name in names}

    def _choose(self, index: int | None) -> list[str]:
        """Return the databases for this round, among those that may have changed."""
        outdated = [name for name, measured_at in self._measured_at.items() if index is None or measured_at != index]
        by_fullness = sorted(
            (self.known[name] for name in outdated if name in self.known), key=_fraction_used, reverse=True
        )
        fullest = [size.name for size in by_fullness[:_FULLEST_PER_ROUND]]
        others = [name for name in outdated if name not in fullest]
        return fullest + others[:_OTHERS_PER_ROUND]

    def _update_sizes(self, sizes: dict[str, DatabaseSize]) -> None:
        self.known = sizes
        nearly_full = sorted((size for size in sizes.values() if size.is_nearly_full), key=_fraction_used, reverse=True)
        self.nearly_full = tuple(nearly_full[:MAX_NEARLY_FULL])
        most_free = sorted(sizes.values(), key=lambda size: size.free_bytes, reverse=True)[:_MAX_WITH_FREE_PAGES]
        self.free_pages = tuple(size for size in most_free if size.free_bytes >= _MIN_LISTED_FREE_BYTES)

    def _limits(self) -> dict[str, int]:
        """Return the limits of the related applications' databases, in bytes."""
        keyring = self.connector.dialer.keyring
        if keyring is None:
            return {}
        return {grant.database: grant.max_mib << 20 for grant in keyring.grants()}

    async def _query(self, database: str, sql: str, seconds: float) -> Rows:
        """Run a query outside the pool, which would keep the connection open and count the query as the program's."""
        deadline = asyncio.get_running_loop().time() + seconds
        with closing(await self.connector.to_leader(deadline=deadline)) as connection:
            await connection.open_database(database, deadline_seconds=retry.left(deadline))
            return await connection.query(sql, deadline_seconds=retry.left(deadline))


def _fraction_used(size: DatabaseSize) -> float:
    return size.size_bytes / size.limit_bytes
