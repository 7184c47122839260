"""Keeps the leader's write-ahead log short by aborting slow reads, handing over leadership or restarting the node.

A checkpoint needs a moment without readers. A slow read may block checkpoints until the log reaches `HUGE_FRAMES`. That
read is then aborted with a specific error, and the leader does not change.

The log also grows while short reads constantly overlap. Every node then needs more memory, and reads get slower
(docs/contribute/patches.md). A node that steps down has no readers, so its log is soon emptied. A leader whose log
stays long therefore hands leadership to another voter. In a cluster of one or two controllers, there is often no other
voter that can take over. In that case the node is restarted instead, but only once the log reaches `HUGE_FRAMES`.

A snapshot blocks checkpoints too, on every node, so growth during one is no reason for a handover.

A handover requires the other voters to form a majority on their own. A node that would fail to start again, for example
because its certificate has expired, is never restarted.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/member/test_long_log.py
Remove when: the library completes a checkpoint although reads overlap
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from dbaccessor import errors
from dbaccessor.dqlite.engine_guards import EngineGuards
from dbaccessor.dqlite.workarounds import reader_gate
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_POLL_SECONDS = 0.5
# Hand over leadership at LONG_FRAMES (32 MiB); failing that, restart at HUGE_FRAMES (125 MiB). libdqlite itself tries
# to empty the write-ahead log with a checkpoint from 1,000 frames on.
LONG_FRAMES = 8_000
HUGE_FRAMES = reader_gate.HUGE_FRAMES
# Hand over only if a long log has grown in this many checks. libdqlite tries a checkpoint only after a commit, so a log
# that does not grow says nothing about readers.
_POLLS = 5
# A read is slow if it lasts for this many checks while the log is long.
_SLOW_POLLS = 2
# The pause after a handover or a restart. Each needs some time to take effect, and must not be repeated before that.
_PAUSE_SECONDS = 5.0
_RETRY_SECONDS = 1.0


class WalWatch:
    """Watches the write-ahead logs of this node. `frames` is the longest one's length, None unless the node leads.

    - `leads` returns None while a running node is not responding.
    - `hand_over` returns the new leader, "" for none. It and `restart` may raise DbAccessorError or OSError.
    - `on_relief` gets "reader", "handover" or "restart".
    """

    def __init__(
        self,
        guards: EngineGuards,
        leads: Callable[[], bool | None],
        hand_over: Callable[[], Awaitable[str | None]],
        restart: Callable[[], Awaitable[None]],
        on_relief: Callable[[str], None],
        is_taking_snapshot: Callable[[], bool] = bool,
    ) -> None:
        self.frames: int | None = None
        self._guards = guards
        self._leads = leads
        self._hand_over = hand_over
        self._restart = restart
        self._on_relief = on_relief
        self._is_taking_snapshot = is_taking_snapshot
        self._is_leader = False
        self._growth_polls = 0
        # The tokens of the reads that were ended since the log became long, each with the log's length at that time.
        self._ended: dict[int, int] = {}
        self._not_before = float("-inf")
        self._last_error = ""

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            await self.poll()

    async def poll(self) -> None:
        """Check the log's length, and relieve the log if needed. Logs node and cluster errors, without raising."""
        # Keep the previous `_is_leader` while a running node is not responding: it may only be busy with writes.
        if (leads := self._leads()) is not None:
            self._is_leader = leads
        before = self.frames or 0
        self.frames = self._guards.longest_log_frames() if self._is_leader else None
        frames = self.frames or 0
        if frames < LONG_FRAMES:
            self._growth_polls = 0
            self._ended.clear()
        elif self._handle_slow_reads(frames, has_grown=frames > before):
            self._growth_polls = 0
        elif frames > before and not self._is_taking_snapshot():
            self._growth_polls += 1
        now = asyncio.get_running_loop().time()
        if self._growth_polls < _POLLS or now < self._not_before:
            return
        try:
            successor = await self._hand_over()
            if successor:
                log.warning(
                    "the write-ahead log has %d frames because reads never pause: handed leadership to %s",
                    frames,
                    successor,
                )
                self._on_relief("handover")
            elif frames >= HUGE_FRAMES:
                await self._restart()
                log.warning(
                    "the write-ahead log had %d frames and no other node can take over as leader: restarting this node",
                    frames,
                )
                self._on_relief("restart")
            else:
                return
            self._not_before, self._last_error = asyncio.get_running_loop().time() + _PAUSE_SECONDS, ""
        except (errors.DbAccessorError, OSError) as error:
            self._not_before = now + _RETRY_SECONDS
            if str(error) != self._last_error:  # Log a problem only once: it may last for days.
                log.warning("the write-ahead log has %d frames and cannot be emptied yet: %s", frames, error)
            self._last_error = str(error)

    def _handle_slow_reads(self, frames: int, *, has_grown: bool) -> bool:
        """Abort the slow reads that make a huge log grow. Return whether slow reads explain the log's length."""
        slow_reads = [read for read in self._guards.long_reads(LONG_FRAMES) if read.polls >= _SLOW_POLLS]
        if frames < HUGE_FRAMES:
            return bool(slow_reads)
        blocking_reads = [read for read in slow_reads if read.frames >= HUGE_FRAMES]
        for read in blocking_reads if has_grown else ():
            self._guards.end_read(read.token)
            if read.token not in self._ended:
                self._ended[read.token] = frames
                log.warning("the write-ahead log has %d frames because of a slow read: aborting that read", read.frames)
                self._on_relief("reader")
        # If the log has doubled anyway, new reads are overlapping the aborted ones, and only a handover helps.
        return bool(blocking_reads) and frames < 2 * min(self._ended.values(), default=frames)
