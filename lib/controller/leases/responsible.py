"""`Responsibility` tells a single-instance worker whether this controller still holds its lease."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable, Iterator
from typing import Final

from controller.leases.fence import FencedDatabase
from controller.leases.lease import Key, Lost, Token
from dbaccessor.client.aio.database import Database

LATE: Final = "it was not renewed in time"


class Responsibility:
    """This controller's hold on one lease. Workers write only through `fenced`, and call `check` before they act.

    The responsibility ends permanently when its deadline passes on the holder's clock, when another controller takes
    over, or when it is released. `holder` is the id of this controller, and `incarnation` is a random id for this
    process.
    """

    def __init__(self, key: Key, token: Token, holder: str, incarnation: str, now: Callable[[], float]) -> None:
        self.key = key
        self.token = token
        self.holder = holder
        self.incarnation = incarnation
        self._ends_at: Callable[[], float] = lambda: math.inf
        self._on_end: Callable[[], object] = lambda: None
        self.why_over = ""
        self._now = now
        self._over = asyncio.Event()
        self._users = 0
        self._unused = asyncio.Event()
        self._unused.set()
        self._fenced: dict[str, FencedDatabase] = {}

    def check(self) -> None:
        """Raise Lost if the responsibility has ended, including if it expired while this process was paused."""
        if not self.why_over and self._now() >= self.deadline:
            self.end(LATE)
        if self.why_over:
            raise Lost(f"responsibility {self.token} for {self.key} has ended: {self.why_over}")

    @property
    def deadline(self) -> float:
        """The time on the holder's clock at which the responsibility ends if it is not renewed again."""
        return self._ends_at()

    @property
    def seconds_left(self) -> float:
        """The seconds until `deadline`, or 0 if the responsibility is over."""
        return 0.0 if self.why_over else max(0.0, self.deadline - self._now())

    async def lost(self) -> None:
        """Wait until the responsibility ends."""
        await self._over.wait()

    def fenced(self, database: Database) -> FencedDatabase:
        """Return a wrapper of `database` that refuses transactions once the lease is lost. The wrapper is cached."""
        if database.name not in self._fenced:
            self._fenced[database.name] = FencedDatabase(database, self)
        return self._fenced[database.name]

    @contextlib.contextmanager
    def in_use(self) -> Iterator[None]:
        """Mark the lease as in use during the block. If it is released meanwhile, it is freed after the block.

        Raises Lost if the responsibility is already over.
        """
        self.check()
        self._users += 1
        self._unused.clear()
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._unused.set()

    # The methods below are only for `controller.leases.renewer` and `controller.leases.fence`.

    def hold_until(self, ends_at: Callable[[], float], on_end: Callable[[], object] = lambda: None) -> None:
        """Set the function that returns the responsibility's deadline. Each renewal extends the deadline.

        `on_end` is called when the responsibility has ended for any reason.
        """
        self._ends_at = ends_at
        self._on_end = on_end

    def end(self, why: str) -> None:
        """End the responsibility. If it has already ended, the original reason is kept."""
        if not self.why_over:
            deadline = self.deadline
            self._ends_at = lambda: deadline
            self.why_over = why
            self._over.set()
            self._on_end()

    @property
    def is_unused(self) -> bool:
        """True if no worker is inside `in_use`. Once the responsibility is over, no worker can enter it again."""
        return self._unused.is_set()

    async def until_unused(self) -> None:
        await self._unused.wait()
