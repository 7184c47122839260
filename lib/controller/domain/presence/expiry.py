"""Withdraws the reports of controllers whose heartbeat has stopped. It runs on the primary controller."""

from __future__ import annotations

import functools
from typing import Final

from controller.domain.presence import tables
from controller.domain.presence.tables import Heartbeat
from controller.poller import Poller
from controller.transactor import Transactor

# This is 30 seconds: the agents of a frozen controller need ten to notice it, and must then log in elsewhere.
_SILENT_POLLS: Final = 6


class PresenceExpiry(Poller):
    """The worker. It counts polls instead of seconds, so that its own freeze makes no controller look silent."""

    without = "the agents of a dead controller may be shown as connected"
    poll_seconds = 5.0

    def __init__(self, database: Transactor) -> None:
        self._database = database
        # For each controller's id and heartbeat: how many polls in a row have found it.
        self._polls: dict[tuple[str, Heartbeat], int] = {}

    async def poll(self) -> bool:
        # After an error the count begins again, because the other controllers may have been unable to write too.
        before = self._polls
        self._polls = {}
        heartbeats = await self._database.run(lambda tx: tables.heartbeats(tx.query), read_only=True)
        polls = {found: before.get(found, 0) + 1 for found in heartbeats.items()}
        silent = [found for found, count in polls.items() if count > _SILENT_POLLS]
        for controller_id, heartbeat in silent:
            await self._database.run(functools.partial(tables.expire, controller_id=controller_id, heartbeat=heartbeat))
        self._polls = polls
        return bool(silent)
