"""Reads the published lists of API addresses, and notifies agents when their list changes.

`controller.domain.addresses.selection` computes these lists. Each controller reads the agents' list every half
second, once for all watchers. Callers that ask for a list at the same time share one read. Before the first list is
published, the API server returns the addresses at which the controllers' nodes listen.
"""

from __future__ import annotations

import asyncio
import functools
import logging
import time
from collections.abc import Iterable
from typing import Final

from controller.api import messages
from controller.api.messages import RPCError, Servers
from controller.api.scopes import HostPort
from controller.domain.addresses import tables
from controller.domain.addresses.tables import AGENTS, CLIENTS
from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.client.aio.shared_query import SharedQuery
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 0.5
_DEADLINE_SECONDS: Final = 5.0
# After being notified, an agent needs one more request to fetch the list.
_FETCH_SECONDS: Final = 2.0
_REPORTED: Final = "SELECT DISTINCT controller_id FROM controller_api_address"


class Watcher:
    """Waits for changes to the agents' list. A slow watcher misses nothing, but may see several changes as one."""

    def __init__(self, watchers: set[Watcher]) -> None:
        self.due = asyncio.Event()
        self._watchers = watchers
        watchers.add(self)

    async def next(self) -> None:
        """Return after the next change. Raises RPCError (stopped) if `stop` was called before or during the wait."""
        await self.due.wait()
        if self not in self._watchers:
            raise RPCError("watcher was stopped", messages.STOPPED)
        self.due.clear()

    def stop(self) -> None:
        self._watchers.discard(self)
        self.due.set()


class PublishedAddresses:
    """Reads the address lists for agents and for clients, and notifies watchers while `run` is running.

    Until a list is published, the nodes' own addresses are used, with the API port `port`.
    """

    def __init__(self, database: Database, port: int) -> None:
        self._database = database
        self._port = port
        self._watchers: set[Watcher] = set()
        self._revision: object = None
        self._reported_ids: set[str] = set()
        # When each controller first appeared in the agents' list with its current addresses.
        self._listed_at: dict[tuple[str, tuple[HostPort, ...]], float] = {}
        # Operator notes about the agents' list, as last read by `run`. For example, a controller may have no address in
        # the management space.
        self.notes: tuple[str, ...] = ()
        self._lists = {
            audience: SharedQuery(lambda a=audience: self._read_servers(a))  # type: ignore[misc]
            for audience in (AGENTS, CLIENTS)
        }

    async def for_agents(self) -> Servers:
        """Return the addresses that agents should dial, one tuple for each controller."""
        return await self._lists[AGENTS].answer()

    async def for_clients(self) -> Servers:
        return await self._lists[CLIENTS].answer()

    def watch(self) -> Watcher:
        """Return a watcher for changes from now on. The caller must stop it."""
        return Watcher(self._watchers)

    def has_announced(self, controller_ids: Iterable[str]) -> bool:
        """Return whether every watching agent has had time to fetch these controllers' addresses."""
        latest = time.monotonic() - _FETCH_SECONDS
        announced_ids = {controller_id for (controller_id, _), at in self._listed_at.items() if at <= latest}
        return not self._watchers or announced_ids.issuperset(controller_ids)

    async def run(self) -> None:
        while True:
            try:
                await self._poll()
            except errors.DbAccessorError as error:
                log.debug("cannot check whether the address list has changed: %s", error)
            await ticks.next_tick(_POLL_SECONDS)

    async def _poll(self) -> None:
        # Ask only the leader: a linearizable read would contact every voter. A stale result only delays the watchers
        # until the next poll, half a second later.
        result = await self._database.read(
            tables.PUBLISHED, (AGENTS,), consistency="leader", deadline_seconds=_DEADLINE_SECONDS
        )
        published = tables.as_published(result) or tables.Published({}, 0)
        self.notes = published.notes
        if published.revision != self._revision:
            for watcher in self._watchers:
                watcher.due.set()
        self._revision = published.revision
        await self._record_listed(published)

    async def _record_listed(self, published: tables.Published) -> None:
        """Record when each controller's reported addresses first appeared in the agents' list."""
        # Until a controller has reported its addresses, the list has its bind address, which agents may not reach.
        if not self._reported_ids.issuperset(published.servers):
            result = await self._database.read(_REPORTED, consistency="leader", deadline_seconds=_DEADLINE_SECONDS)
            self._reported_ids = {str(controller_id) for (controller_id,) in result.rows}
        entries = [(i, addresses) for i, addresses in published.servers.items() if i in self._reported_ids]
        self._listed_at = {entry: self._listed_at.get(entry, time.monotonic()) for entry in entries}

    async def _read_servers(self, audience: str) -> Servers:
        read = functools.partial(self._database.read, deadline_seconds=_DEADLINE_SECONDS)
        if (published := tables.as_published(await read(tables.PUBLISHED, (audience,)))) is not None:
            return tuple(published.servers.values())
        nodes = await read("SELECT dqlite_bind_address FROM controller_node ORDER BY controller_id")
        return tuple((HostPort(str(row[0]), self._port),) for row in nodes.rows if row[0])
