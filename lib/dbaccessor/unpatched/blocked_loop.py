"""Unblocks a node whose event loop is waiting for a slow statement, by interrupting the running statements.

When a leader steps down, libdqlite aborts each running statement. To do so, its loop thread waits for a mutex that the
statement holds until it finishes. Meanwhile the node neither votes nor stores entries. If the cluster needs this node
for a quorum, nothing is committed until the statement's client times out.

A blocked loop uses no CPU time at all, even when it is sent a request. This distinguishes it from a loop that is busy,
for example with a snapshot. The watcher counts polls instead of seconds, so pausing the process interrupts nothing.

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
    """Detects a blocked loop. `ask_node` must send the node any request and return promptly, even with no response."""

    def __init__(self, ask_node: Callable[[], Awaitable[object]]) -> None:
        self._ask_node = ask_node
        # The number of polls for which each loop has been stalled, keyed by its CPU clock and that clock's reading.
        self._stalled_polls: dict[tuple[int, int], int] = {}

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            await self.poll()

    async def poll(self) -> None:
        before = self._stalled_polls
        self._stalled_polls = {}
        for clock, tokens in CONNECTIONS.running().items():
            with contextlib.suppress(OSError):  # The node has just stopped.
                reading = clock, time.clock_gettime_ns(clock)
                self._stalled_polls[reading] = before.get(reading, -1) + 1
                if self._stalled_polls[reading] == _POLLS:
                    _interrupt(tokens)
        if any(self._stalled_polls.values()):
            await self._ask_node()


def _interrupt(tokens: list[int]) -> None:
    log.warning(
        "the node is blocked, which can happen after it loses leadership: interrupting its %d running statements",
        len(tokens),
    )
    for token in tokens:
        abandoned_statements.interrupt(token, asyncio.get_running_loop())
