"""The renewer on its own, without the manager that claims the leases."""

from __future__ import annotations

import asyncio

from controller.leases import Key, Token
from controller.leases import timing as timings
from controller.leases.clock import Clock
from controller.leases.holder_state import Attempt
from controller.leases.renewer import Renewer
from controller.leases.responsible import Responsibility
from controller.leases.store import Row
from fakes import jumping_loop
from fakes.lease_table import MemoryStore, Table

TIMING = timings.for_latency()
LASTS = TIMING.duration_seconds - TIMING.margin_seconds(TIMING.duration_seconds)


def test_a_claim_that_is_granted_late_is_not_renewed_by_an_earlier_heartbeat():
    async def run() -> None:
        loop = asyncio.get_running_loop()
        clock = Clock(loop.time, loop.time, loop.time)
        renewer = Renewer(MemoryStore(Table(), 0.001), "i", lambda: True, lambda key, row: None, TIMING, clock)

        def grant(name: str, sent: float) -> Responsibility:
            row = Row(Key("n", name, name), "0", "i", Token(0, 1), 1, int(1000 * TIMING.duration_seconds), 0)
            mine = Responsibility(row.key, row.token, "0", "i", loop.time)
            renewer.grant(Attempt(row, sent), mine)
            return mine

        task = loop.create_task(renewer.run())
        early = grant("early", loop.time())
        await asyncio.sleep(3 * TIMING.duration_seconds)
        assert early.seconds_left > 0
        sent = loop.time() - LASTS - 0.1
        late = grant("late", sent)
        assert late.deadline == sent + LASTS
        await late.lost()
        assert early.seconds_left > 0
        assert renewer.losses["late"] == 1
        task.cancel()

    jumping_loop.run(run())
