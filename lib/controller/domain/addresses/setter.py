"""Publishes the lists of API addresses for agents and for clients, on the primary controller.

The setter polls all the data that the lists depend on. It recomputes both lists at startup and whenever that data
changes, so it also picks up changes made while it was not running. It writes a list only if its addresses or notes have
changed. Reordering the same addresses does not count as a change.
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
    """Keeps both lists up to date. `default_port` is assumed for controllers that have not reported a port yet."""

    without = "cannot update the address lists"
    # Poll often: an address change must reach the agents within five seconds, and other steps add their own delays.
    poll_seconds = 0.5

    def __init__(self, database: FencedDatabase, default_port: int) -> None:
        self._database = database
        self._default_port = default_port
        self._selection = Selection({}, {})
        self._changes = 0
        # The result of the `tables.ALL` query when both lists were last known to be up to date.
        self._synced_rows: Sequence[object] = ()

    async def poll(self) -> bool:
        """Bring both lists up to date. Return whether a list was published."""
        # Usually nothing has changed, so start with a cheap read that may be stale. Confirm a change in a transaction.
        if self._synced_rows and (await self._database.peek(address_rows.ALL)).rows == self._synced_rows:
            return False
        if not await self._database.run(self._is_outdated, read_only=True, deadline_seconds=DEADLINE_SECONDS):
            return False
        changed = await self._database.run(self._publish, deadline_seconds=DEADLINE_SECONDS)
        self._changes += changed
        return changed

    def report(self) -> dict[str, Any]:
        return {
            "notes": list(self._selection.notes),
            "fallbacks": list(self._selection.fallbacks),
            "skipped": list(self._selection.skipped),
            "problem": self.problem,
            "published": self._changes,
        }

    async def _publish(self, tx: Transaction) -> bool:
        changes = await self._compute_updates(tx)
        await address_rows.forget_departed(tx)
        for audience, change in changes.items():
            await address_rows.publish(tx, audience, change)
            descriptions = (f"controller {i} ({' '.join(map(str, servers))})" for i, servers in change.servers.items())
            log.info("%s now get the addresses of %s", audience, ", ".join(descriptions))
        return bool(changes)

    async def _is_outdated(self, tx: Transaction) -> bool:
        rows = (await tx.query(address_rows.ALL)).rows
        if rows != self._synced_rows:
            outdated = await self._compute_updates(tx)
            self._synced_rows = () if outdated else rows
        return not self._synced_rows

    async def _compute_updates(self, tx: Transaction) -> dict[str, Published]:
        controllers = await address_rows.controllers(tx, self._default_port)
        space = await address_rows.setting(tx, MANAGEMENT_SPACE)
        selected = selection.select(controllers, await address_rows.spaces(tx), space)
        # The warning about the provider's URL is unrelated to API addresses. Add it to the notes anyway, because they
        # appear in every controller's status.
        if (url := await address_rows.setting(tx, LOCAL_PROVIDER)) and (warning := local.warning_for(url)):
            selected = replace(selected, notes=(*selected.notes, warning))
        for note in selected.notes:
            if note not in self._selection.notes:
                log.warning("%s", note)
        self._selection = selected
        if not selected.agents:
            return {}
        agents = await _compute_update(tx, AGENTS, selected.agents, selected.notes)
        clients = await _compute_update(tx, CLIENTS, selected.clients, ())
        return {audience: change for audience, change in ((AGENTS, agents), (CLIENTS, clients)) if change is not None}


async def _compute_update(tx: Transaction, audience: str, servers: Servers, notes: tuple[str, ...]) -> Published | None:
    """Return the list to publish, or None if the published one is already up to date."""
    current = await address_rows.published(tx, audience)
    if current is None:
        return Published(servers, 1, notes)
    if not selection.same(current.servers, servers):
        return Published(servers, current.revision + 1, notes)
    # Notes are only for the operator, so a change to them alone keeps the revision and doesn't wake any watchers.
    return None if current.notes == notes else Published(current.servers, current.revision, notes)
