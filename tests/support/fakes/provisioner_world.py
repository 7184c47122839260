"""A model's machines for the tests of the provisioner: its database, the cloud, and an operator."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

from controller.domain.machines import tables
from controller.domain.machines.compute_provisioner import ComputeProvisioner
from controller.domain.machines.lifecycle import Machine
from controller.domain.machines.schedule import Pace
from controller.domain.providers.interface import Spec
from fakes.fake_provider import FakeCloud, FakeProvider
from fakes.fenced_sqlite import FencedStore, Store

UUIDS = [f"00000000-0000-4000-8000-{n:012d}" for n in range(40)]
PATCHES = ("0002-machine.sql", "0003-agents.sql", "0004-enrolment.sql", "0005-machine-provider.sql")
STRANGER = "11111111-0000-4000-8000-000000000000"


async def no_api() -> None:
    """Return no draft agent.conf, as when TLS is disabled."""


@dataclass
class World:
    """The state that outlives every lease holder: the database and the cloud."""

    store: Store = field(default_factory=lambda: Store(*PATCHES))
    cloud: FakeCloud = field(default_factory=FakeCloud)
    provider: bool = True
    pace: Pace = field(default_factory=Pace)
    is_unused: bool = False
    turns: asyncio.Semaphore | None = None
    wake: asyncio.Event = field(default_factory=asyncio.Event)

    def holder(self, token: int = 1, step=None, check: Callable[[], None] = lambda: None) -> ComputeProvisioner:
        async def find():
            return FakeProvider(self.cloud, step=step) if self.provider else None

        self.database = FencedStore(self.store, token, step)
        return ComputeProvisioner(
            self.database,
            check,
            find,
            lambda m: Spec(f"machine-{m.number}"),
            no_api,
            self.wake,
            self.is_unused,
            self.pace,
            self.turns,
        )

    async def add(self, count: int, first: int = 0, **options) -> tuple[Machine, ...]:
        uuids = UUIDS[first : first + count]
        return await self._apart(lambda tx: tables.add(tx, uuids, **options))

    async def remove(self, *numbers: int) -> None:
        await self._apart(lambda tx: tables.remove(tx, numbers))

    async def retry(self, *numbers: int) -> None:
        await self._apart(lambda tx: tables.retry(tx, numbers))

    async def _apart(self, body):
        # An operator's transaction, which ignores fences. The provisioner is woken before it runs.
        self.wake.set()
        return await FencedStore(self.store, self.store.fence).run(body)

    def states(self) -> dict[int, str]:
        return dict(self.store.rows("SELECT number, state FROM machine ORDER BY number"))

    def reasons(self) -> set[str]:
        return {row[0] for row in self.store.rows("SELECT reason FROM machine")}

    async def until(self, fact: Callable[[], bool], what: str, seconds: float = 300) -> None:
        async with asyncio.timeout(seconds):
            while not fact():
                await asyncio.sleep(0.05)

    async def until_states(self, *states: str) -> None:
        await self.until(lambda: list(self.states().values()) == list(states), f"{states}")


@contextlib.asynccontextmanager
async def working(provisioner: ComputeProvisioner) -> AsyncIterator[asyncio.Task[None]]:
    task = asyncio.create_task(provisioner.run())
    try:
        yield task
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
