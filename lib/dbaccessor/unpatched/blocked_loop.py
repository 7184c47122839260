"""Frees a node whose loop waits for a slow statement, by interrupting the statements that run on it.

When a leader steps down, libdqlite wants to abort each running statement. For that it waits, on the thread of its loop,
for a mutex that the statement holds until its end. Meanwhile the node neither votes nor stores entries. If the cluster
needs this node for its quorum, nothing is committed until the statement's client gives up.

A blocked loop uses no CPU time at all, even if it is asked something. That tells it from a loop that is busy, for
example with a snapshot. The watch counts its own polls, not seconds, so a pause of the process interrupts nothing.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_client_connections.py
Remove when: `leader__close` interrupts a statement without the connection's mutex
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable
from typing import Final

from dbaccessor.support import ticks
from dbaccessor.unpatched import abandoned_statements
from dbaccessor.unpatched.client_connections import CONNECTIONS

log = logging.getLogger(__name__)

_POLL_SECONDS = 0.5
_POLLS: Final = 3


class BlockedLoopWatch:
    """`ask_node` sends the node any question, and returns soon, also without an answer."""

    def __init__(self, ask_node: Callable[[], Awaitable[object]]) -> None:
        self._ask_node = ask_node
        # For how many polls a loop has stood still, by its CPU clock and that clock's reading.
        self._still: dict[tuple[int, int], int] = {}

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            await self.poll()

    async def poll(self) -> None:
        before = self._still
        self._still = {}
        for clock, tokens in CONNECTIONS.running().items():
            with contextlib.suppress(OSError):  # The node has just stopped.
                reading = clock, time.clock_gettime_ns(clock)
                self._still[reading] = before.get(reading, -1) + 1
                if self._still[reading] == _POLLS:
                    _interrupt(tokens)
        if any(self._still.values()):
            await self._ask_node()


def _interrupt(tokens: list[int]) -> None:
    log.warning(
        "the node is blocked, which can happen after it loses leadership: interrupting its %d running statements",
        len(tokens),
    )
    for token in tokens:
        abandoned_statements.interrupt(token, asyncio.get_running_loop())
