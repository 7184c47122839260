"""A fortress lets one worker prepare something while no other worker uses it.

The preparing worker locks the fortress, and waits until the last visitor has left. The other workers visit the fortress
while it is unlocked.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator


class Fortress:
    """A lock that admits any number of visitors while it is unlocked. It starts locked.

    It is also a worker that runs until cancelled, so that a manifold can offer it.
    """

    def __init__(self) -> None:
        self._unlocked = asyncio.Event()
        self._empty = asyncio.Event()
        self._empty.set()
        self._guests = 0

    async def run(self) -> None:
        await asyncio.Event().wait()

    def unlock(self) -> None:
        """Let visitors in. Idempotent."""
        self._unlocked.set()

    async def lock_down(self) -> None:
        """Lock the fortress, and return when the last visitor has left. It stays locked if this call is cancelled."""
        self._unlocked.clear()
        await self._empty.wait()

    @contextlib.asynccontextmanager
    async def visit(self) -> AsyncIterator[None]:
        """Wait until the fortress is unlocked, then run the `async with` block. `lock_down` waits for this block."""
        while not self._unlocked.is_set():
            await self._unlocked.wait()
        self._guests += 1
        self._empty.clear()
        try:
            yield
        finally:
            self._guests -= 1
            if not self._guests:
                self._empty.set()

    def report(self) -> dict[str, object]:
        return {"unlocked": self._unlocked.is_set(), "guests": self._guests}
