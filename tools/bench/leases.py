"""Acquires and releases a lease on one benchmark member, and reports the time of each."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from controller.leases import Denied, Key, Manager, Responsibility, store
from controller.leases import timing as timings
from controller.leases.store import LeaseStore
from dbaccessor.accessor import DbAccessor
from dbaccessor.state.identity import Epoch

_KEY = Key("singular-controller", "bench", "bench")
# All members of the bench use this row of the timing table.
_TIMING = timings.for_latency()


class Leases:
    """The lease manager of one member. The first command that needs it starts it."""

    def __init__(self, accessor: DbAccessor, name: str) -> None:
        self._accessor = accessor
        self._name = name
        self._manager: Manager | None = None
        self._manager_task: asyncio.Task[None] | None = None
        self._held: Responsibility | None = None

    async def hold(self) -> dict[str, Any]:
        """Wait until the lease is free, claim it, and return the time at which this member acquired it.

        The time is CLOCK_MONOTONIC, which is the same for all processes of a machine.
        """
        manager = await self._ensure_manager()
        while self._held is None:
            await manager.wait_until_free(_KEY)
            try:
                self._held = await manager.claim(_KEY, _TIMING.duration_seconds)
            except Denied:
                continue
        return {"at": time.monotonic(), "seconds": _TIMING.duration_seconds}

    async def give_up(self) -> dict[str, Any]:
        """Release the lease, and return the time at which the release began."""
        start_time, self._held = time.monotonic(), None
        await (await self._ensure_manager()).revoke(_KEY)
        return {"at": start_time}

    async def end(self) -> None:
        if self._manager_task is not None:
            self._manager_task.cancel()
            await asyncio.gather(self._manager_task, return_exceptions=True)

    async def _ensure_manager(self) -> Manager:
        if self._manager is None:
            await self._accessor.create_database(store.DATABASE, store.patches())
            database = self._accessor.database(store.DATABASE)
            self._manager = Manager(LeaseStore(database), self._name, lambda: Epoch(0, ""), timing=_TIMING)
            self._manager_task = asyncio.create_task(self._manager.run())
        return self._manager
