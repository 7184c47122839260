"""Decides when a provisioner reads its model's machines, and when it polls the provider.

Reading an idle model's database needs a new connection, and a controller may be responsible for a thousand models.
Reads therefore become less frequent the longer nothing changes. Changes to machines are announced, which wakes the
provisioner.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from controller.domain.providers.interface import Provider, ProviderError
from dbaccessor import errors

log = logging.getLogger(__name__)

# Models that never had a machine poll the provider in this many time slots. The models in one slot wake up together,
# so they can share one read of the controller's settings.
_TIME_SLOTS = 40


@dataclass(frozen=True)
class Pace:
    """The provisioner's intervals, in seconds, and its limits."""

    again: float = 1.0  # The pause before rereading the machines after a wake-up, which may precede the change itself.
    sweep: float = 15.0  # The pause between two sweeps. A sweep compares the provider's instances with the rows.
    idle: float = 600.0  # The longest pause between two reads of the rows, and between two sweeps.
    trouble: float = 0.5  # The pause after an error.
    calls: int = 8  # The maximum number of concurrent requests to the provider.
    keep: int = 100  # The number of stopped machines whose rows are kept.


class Schedule:
    """Times one provisioner's waits. Any wait ends early when `wake` is set."""

    def __init__(self, pace: Pace, wake: asyncio.Event) -> None:
        self.next_sweep = 0.0
        # Whether the last sweep found an instance, or a machine that should have one. Assumed before the first sweep.
        self.has_instances = True
        self._pace = pace
        self._wake = wake
        self._woken_at = 0.0

    def begin(self) -> None:
        self.next_sweep = _now()
        # Backdate the last wake-up, so that `pause` starts at a full sweep interval. Many provisioners may start
        # together, and must not all query again a second later.
        self._woken_at = self.next_sweep - self._pace.sweep

    def take_wake_up(self) -> None:
        """If `wake` is set, clear it, and make the pauses short again."""
        if self._wake.is_set():
            self._wake.clear()
            self._woken_at = _now()
            self.next_sweep = min(self.next_sweep, self._woken_at + self._pace.sweep)

    def pause(self) -> float:
        """Return the pause before the machines are read again. It grows with the time since the last wake-up.

        Reads continue because a wake-up only announces a change, which may be committed later. That is very unlikely
        after two sweep intervals, so from then on the pause grows faster.
        """
        elapsed = _now() - self._woken_at
        return min(max(self._pace.again, elapsed if elapsed < 2 * self._pace.sweep else 4 * elapsed), self._pace.idle)

    def plan_sweep(self) -> None:
        """Set `next_sweep`. Without instances, the interval grows as `pause` does."""
        self.next_sweep = _now() + (self._pace.sweep if self.has_instances else max(self._pace.sweep, self.pause()))

    async def rest(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wake.wait()

    async def until_changed(self, provider: Provider, listed: set[str], unreachable: set[str]) -> None:
        """Wait up to `pause` seconds for the provider's listing to differ from these uuids. A sweep is then due."""
        deadline = _now() + self.pause()
        while True:
            self.next_sweep = min(self.next_sweep, deadline)
            await self.rest(self.next_sweep - _now())
            if self._wake.is_set() or self.next_sweep >= deadline:
                return
            try:
                instances = await provider.list()
            except ProviderError:
                return  # The sweep reports the error.
            if {i.uuid for i in instances} != listed or {i.uuid for i in instances if i.is_unreachable} != unreachable:
                return
            self.plan_sweep()

    async def until_needed(self, find_provider: Callable[[], Awaitable[Provider | None]]) -> None:
        """Wait until a model that never had a machine gets one, or the provider lists an instance."""
        interval = self._pace.idle
        # A controller may become responsible for hundreds of models at once. Spread their requests to the provider.
        seconds = random.uniform(0, interval)
        while not self._wake.is_set():
            now = _now()
            spacing = interval / _TIME_SLOTS
            await self.rest((now + seconds) // spacing * spacing - now)
            try:
                provider = await find_provider()
                if provider is not None and await provider.list():
                    return
            except (errors.DbAccessorError, ProviderError) as error:
                log.debug("cannot check whether the provider has instances: %s", error)
            seconds = interval


def _now() -> float:
    return asyncio.get_running_loop().time()
