"""Detects a member that is using CPU time while one of its two loops is stuck. `support/exits.py` then ends it.

Such a member responds to nothing, but still holds its directory and its port. The event loop may be stuck in a call
that holds the GIL, so it keeps renewing a limit on CPU time. The event loop in turn watches libdqlite's loop.

Only CPU time counts, so a member survives any pause. The watchdog is suspended while the node is not running, because
loading and repairing data can take arbitrarily long.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, NoReturn

from dbaccessor import errors
from dbaccessor.dqlite import native
from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.support import exits, ticks

MIN_SECONDS = 30.0
# All databases are in memory, and a snapshot or a commit takes a few seconds per GiB in a single loop iteration.
_SECONDS_PER_GIB = 60.0
_POLL_SECONDS = 1.0
# Keep one request open to a busy node. A series of short ones would all fail if its iterations were merely slow.
_ANSWER_SECONDS: Final = 24 * 3600.0


def enable() -> None:
    """Allow the watchdog to kill this process, which must be dedicated to its member. Enable `faulthandler` first."""
    exits.enable_crash_limits(native.load().c.dbaccessor_limit_crash_report)


def suspend() -> None:
    """Suspend the watchdog when the node stops. It resumes when a node is running again."""
    exits.limit_cpu_time(0)


class Watchdog:
    """Kills the process if one of its loops spins.

    `node` returns the running node, or None. Does nothing unless `enable` was called.
    """

    def __init__(self, node: Callable[[], LocalNode | None]) -> None:
        self._node = node
        self._limit_seconds = MIN_SECONDS

    async def run(self) -> None:
        if not exits.can_limit_cpu_time():
            return
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_resetting())
            group.create_task(self._watch_nodes())

    async def _keep_resetting(self) -> None:
        # Queries keep other cores busy while the event loop sleeps, or waits for the disk.
        spare_seconds = 2 * _POLL_SECONDS * len(os.sched_getaffinity(0))
        while True:
            started_at = time.monotonic()
            cpu_seconds_before = time.process_time()
            await ticks.next_tick(_POLL_SECONDS)
            busy_cores = (time.process_time() - cpu_seconds_before) / (time.monotonic() - started_at)
            with contextlib.suppress(OSError):  # No file descriptor is available.
                self._limit_seconds = max(self._limit_seconds, MIN_SECONDS + _SECONDS_PER_GIB * _resident_gib())
            if self._node() is not None:
                exits.limit_cpu_time(self._limit_seconds * max(1, busy_cores) + spare_seconds)

    async def _watch_nodes(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            if (node := self._node()) is not None and (clock := native.load().guards.loop_clock) is not None:
                with contextlib.suppress(OSError):  # The clock belongs to a node that has stopped.
                    await self._watch_node(node, clock)

    async def _watch_node(self, node: LocalNode, clock: int) -> None:
        """Return at the next sign of life from the node's loop. `clock` measures that loop's CPU time."""
        baseline_seconds = time.clock_gettime(clock)
        guards = native.load().guards
        openings = guards.openings
        probe: asyncio.Task[None] | None = None
        try:
            # A node applies a long log in one iteration, but it opens a connection at least once per checkpoint.
            while self._node() is node and guards.openings == openings and not (probe and probe.done()):
                used_seconds = time.clock_gettime(clock) - baseline_seconds
                if probe is None and used_seconds > _POLL_SECONDS:
                    probe = asyncio.create_task(_ask(node))
                    baseline_seconds += used_seconds
                elif used_seconds > self._limit_seconds:
                    _kill_process(used_seconds)
                await ticks.next_tick(_POLL_SECONDS)
        finally:
            if probe is not None:
                probe.cancel()
                await asyncio.wait({probe})


async def _ask(node: LocalNode) -> None:
    with contextlib.suppress(errors.DbAccessorError, OSError):
        async with await node.connect(_ANSWER_SECONDS) as connection:
            await connection.leader()


def _resident_gib() -> float:
    pages = int(Path("/proc/self/statm").read_bytes().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / (1 << 30)


def _kill_process(used_seconds: float) -> NoReturn:
    exits.abort(
        f"the watchdog is killing this member because libdqlite has used {used_seconds:.0f} s of CPU time without"
        " returning to its loop; look for a statement that takes that long to compile, such as one on deeply nested"
        " views"
    )
