"""Expires the agent reports of controllers whose heartbeat has stopped. Runs on the primary controller."""

from __future__ import annotations

import functools
from typing import Final

from controller.domain.presence import tables
from controller.domain.presence.tables import Heartbeat
from controller.poller import Poller
from controller.transactor import Transactor

# 30 seconds. A frozen controller's agents need ten seconds to notice, and then have to log in elsewhere.
_SILENT_POLLS: Final = 6


class PresenceExpiry(Poller):
    """Expires silent controllers.

    It counts polls instead of seconds, so that its own freeze can't make others look silent.
    """

    without = "the agents of a dead controller may be shown as connected"
    poll_seconds = 5.0

    def __init__(self, database: Transactor) -> None:
        self._database = database
        # For each controller id and heartbeat, the number of consecutive polls that have seen it.
        self._polls: dict[tuple[str, Heartbeat], int] = {}

    async def poll(self) -> bool:
        # An error resets the counts, because the other controllers may have been unable to write too.
        previous_polls = self._polls
        self._polls = {}
        heartbeats = await self._database.run(lambda tx: tables.heartbeats(tx.query), read_only=True)
        polls = {key: previous_polls.get(key, 0) + 1 for key in heartbeats.items()}
        silent = [key for key, count in polls.items() if count > _SILENT_POLLS]
        for controller_id, heartbeat in silent:
            await self._database.run(functools.partial(tables.expire, controller_id=controller_id, heartbeat=heartbeat))
        self._polls = polls
        return bool(silent)
