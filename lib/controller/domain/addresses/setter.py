"""Publishes the lists of API addresses for agents and for clients, on the primary controller.

The setter polls all data that the lists depend on. At its start, and whenever this data changes, it recomputes both
lists. So it also finds a change that was made before it started. The setter writes a list only if its addresses or
notes have changed. A different order of the same addresses does not count as a change.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from controller.domain.addresses import selection
from controller.domain.addresses import tables as address_rows
from controller.domain.addresses.controller_config import LOCAL_PROVIDER
from controller.domain.addresses.selection import Selection, Servers
from controller.domain.addresses.tables import AGENTS, CLIENTS, MANAGEMENT_SPACE, Published
from controller.domain.providers import local
from controller.leases import FencedDatabase
from controller.poller import DEADLINE_SECONDS, Poller
from dbaccessor.client.aio.database import Transaction

log = logging.getLogger(__name__)


class AddressSetter(Poller):
    """The worker. `default_port` is assumed for a controller that has not reported its API port yet."""

    without = "cannot update the address lists"
    # Poll often: an address change must reach the agents within five seconds, and other steps add their own delays.
    poll_seconds = 0.5

    def __init__(self, database: FencedDatabase, default_port: int) -> None:
        self._database = database
        self._default_port = default_port
        self._found = Selection({}, {})
        self._changes = 0
        # What the query `tables.ALL` returned the last time that both lists were up to date.
        self._settled: Sequence[object] = ()

    async def poll(self) -> bool:
        """Bring both lists up to date. Return whether a list was published."""
        # Usually nothing has changed, so start with a cheap read that may be stale. Confirm a change in a transaction.
        if self._settled and (await self._database.peek(address_rows.ALL)).rows == self._settled:
            return False
        if not await self._database.run(self._is_outdated, read_only=True, deadline_seconds=DEADLINE_SECONDS):
            return False
        changed = await self._database.run(self._publish, deadline_seconds=DEADLINE_SECONDS)
        self._changes += changed
        return changed

    def report(self) -> dict[str, Any]:
        return {
            "notes": list(self._found.notes),
            "fallbacks": list(self._found.fallbacks),
            "skipped": list(self._found.skipped),
            "problem": self.problem,
            "published": self._changes,
        }

    async def _publish(self, tx: Transaction) -> bool:
        changes = await self._outdated(tx)
        await address_rows.forget_departed(tx)
        for audience, change in changes.items():
            await address_rows.publish(tx, audience, change)
            words = (f"controller {i} ({' '.join(map(str, servers))})" for i, servers in change.servers.items())
            log.info("%s now get the addresses of %s", audience, ", ".join(words))
        return bool(changes)

    async def _is_outdated(self, tx: Transaction) -> bool:
        tables = (await tx.query(address_rows.ALL)).rows
        if tables != self._settled:
            outdated = await self._outdated(tx)
            self._settled = () if outdated else tables
        return not self._settled

    async def _outdated(self, tx: Transaction) -> dict[str, Published]:
        controllers = await address_rows.controllers(tx, self._default_port)
        space = await address_rows.setting(tx, MANAGEMENT_SPACE)
        found = selection.select(controllers, await address_rows.spaces(tx), space)
        # The warning about the provider's URL is unrelated to API addresses. Add it to the notes anyway, because they
        # appear in every controller's status.
        if (url := await address_rows.setting(tx, LOCAL_PROVIDER)) and (warning := local.warning_for(url)):
            found = replace(found, notes=(*found.notes, warning))
        for note in found.notes:
            if note not in self._found.notes:
                log.warning("%s", note)
        self._found = found
        if not found.agents:
            return {}
        agents = await _change(tx, AGENTS, found.agents, found.notes)
        clients = await _change(tx, CLIENTS, found.clients, ())
        return {audience: change for audience, change in ((AGENTS, agents), (CLIENTS, clients)) if change is not None}


async def _change(tx: Transaction, audience: str, servers: Servers, notes: tuple[str, ...]) -> Published | None:
    """Return what to publish, or None if the published list is the same."""
    current = await address_rows.published(tx, audience)
    if current is None:
        return Published(servers, 1, notes)
    if not selection.same(current.servers, servers):
        return Published(servers, current.revision + 1, notes)
    # Notes are only for the operator. If nothing else has changed, the revision stays, and no watcher wakes up.
    return None if current.notes == notes else Published(current.servers, current.revision, notes)
