"""Ends a member that burns CPU time without a turn of one of its two loops, so that it is started again.

Such a member answers nothing, but keeps its directory and its port. The event loop may be stuck behind a call that
holds the GIL, so a `CpuTimer` guards it. The event loop in turn watches the loop of libdqlite.

Only CPU time counts, so a member survives any pause. The watchdog rests while the node does not run, because loading
and repairing data take as long as they take.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, NoReturn

from dbaccessor import errors
from dbaccessor.dqlite import native
from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.member.cpu_timer import CpuTimer
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

MIN_SECONDS = 30.0
# All databases are in memory, and a snapshot or a commit takes a few seconds for each GiB in one turn.
_SECONDS_PER_GIB = 60.0
_POLL_SECONDS = 1.0
# The question to a busy node stays open. A series of short ones would all fail on a node whose turns are merely long.
_ANSWER_SECONDS: Final = 24 * 3600.0
# Older libraries may run statements in their loop, and a statement may take minutes.
_STATEMENTS_IN_THREADS: Final = (1, 18, 4)
_STUCK_EVENT_LOOP: Final = (
    "the watchdog is killing this member because it is using CPU time while its event loop is blocked; the stacks"
    " above show the blocking call"
)

_timer: CpuTimer | None = None


def enable() -> None:
    """Let the watchdog end this process. Call this only in a process that exists for its member."""
    global _timer
    try:
        _timer = _timer or CpuTimer(_STUCK_EVENT_LOOP)
    except OSError as error:
        log.warning("this member is running without a watchdog because no CPU timer is available: %s", error)


def rest() -> None:
    """Call this when the node stops. The watchdog goes on when a node runs again."""
    if _timer is not None:
        _timer.cancel()


class Watchdog:
    """Ends the process if one of its loops spins.

    `node` returns the running node, or None. Does nothing unless `enable` was called.
    """

    def __init__(self, node: Callable[[], LocalNode | None]) -> None:
        self._node = node
        self._limit_seconds = MIN_SECONDS

    async def run(self) -> None:
        if _timer is None:
            return
        async with asyncio.TaskGroup() as group:
            group.create_task(self._postpone(_timer))
            if native.load().version_info >= _STATEMENTS_IN_THREADS:
                group.create_task(self._watch_nodes())

    async def _postpone(self, timer: CpuTimer) -> None:
        # Queries keep other cores busy while the event loop sleeps, or waits for the disk.
        spare_seconds = 2 * _POLL_SECONDS * len(os.sched_getaffinity(0))
        while True:
            began = time.monotonic()
            used_seconds = time.process_time()
            await ticks.next_tick(_POLL_SECONDS)
            busy_cores = (time.process_time() - used_seconds) / (time.monotonic() - began)
            with contextlib.suppress(OSError):  # No descriptor is free.
                self._limit_seconds = max(self._limit_seconds, MIN_SECONDS + _SECONDS_PER_GIB * _resident_gib())
            if self._node() is not None:
                timer.start(self._limit_seconds * max(1, busy_cores) + spare_seconds)

    async def _watch_nodes(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            if (node := self._node()) is not None and (clock := native.load().guards.loop_clock) is not None:
                with contextlib.suppress(OSError):  # The clock is that of a node that has stopped.
                    await self._watch_node(node, clock)

    async def _watch_node(self, node: LocalNode, clock: int) -> None:
        """Return at the next sign of life from the node's loop, whose CPU time `clock` counts."""
        began = time.clock_gettime(clock)
        guards = native.load().guards
        openings = guards.openings
        question: asyncio.Task[None] | None = None
        try:
            # A node applies a long log in one turn, but it opens a connection at least for each checkpoint.
            while self._node() is node and guards.openings == openings and not (question and question.done()):
                used_seconds = time.clock_gettime(clock) - began
                if question is None and used_seconds > _POLL_SECONDS:
                    question = asyncio.create_task(_ask(node))
                    began += used_seconds
                elif used_seconds > self._limit_seconds:
                    _end(used_seconds)
                await ticks.next_tick(_POLL_SECONDS)
        finally:
            if question is not None:
                question.cancel()
                await asyncio.wait({question})


async def _ask(node: LocalNode) -> None:
    with contextlib.suppress(errors.DbAccessorError, OSError):
        async with await node.connect(_ANSWER_SECONDS) as connection:
            await connection.leader()


def _resident_gib() -> float:
    pages = int(Path("/proc/self/statm").read_bytes().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / (1 << 30)


def _end(used_seconds: float) -> NoReturn:
    """Write to stderr, because the log of a member of `connect` reaches its programs only in a later turn."""
    message = (
        f"the watchdog is killing this member because libdqlite has used {used_seconds:.0f} s of CPU time without"
        " returning to its loop; look for a statement that takes that long to compile, such as one on deeply nested"
        " views\n"
    )
    with contextlib.suppress(OSError):
        os.write(2, message.encode())
    os._exit(1)
