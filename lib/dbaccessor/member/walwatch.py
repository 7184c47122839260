"""Keeps the leader's write-ahead log short, by handing leadership over or by restarting the node.

While reads overlap all the time, the log only grows. Then every node needs more memory, and each read takes longer
(docs/reference/libdqlite-wal.md). But a node that stops leading has no more readers, and its log is soon empty. So a
leader whose log stays long hands leadership to another voter. In a cluster of one or two controllers, often no other
voter can lead. Then this module restarts the node instead, but only once the log reaches `HUGE_FRAMES`.
"""

from __future__ import annotations

import asyncio
import logging

from dbaccessor import errors, ticks
from dbaccessor.member.commands import Commands
from dbaccessor.member.sharedstate import SharedState

log = logging.getLogger(__name__)

_LOOK_SECONDS = 0.5
# Hand over leadership at LONG_FRAMES (32 MiB); failing that, restart at HUGE_FRAMES (128 MiB). libdqlite itself tries
# to empty the write-ahead log with a checkpoint from 1,000 frames on.
LONG_FRAMES = 8_000
HUGE_FRAMES = 32_000
# Act only if the log is long in this many checks in a row. After one large transaction, it soon becomes short again.
_LOOKS = 3
# The pause after a handover or a restart. Each needs some time to take effect, and must not be repeated before that.
_PAUSE_SECONDS = 5.0
_AGAIN_SECONDS = 1.0


class WalWatch:
    """Watches the write-ahead logs of this node, and sets `SharedState.log_frames` to the length of the longest one."""

    def __init__(self, shared: SharedState, commands: Commands) -> None:
        self._shared = shared
        self._commands = commands
        self._led = False
        self._long_looks = 0
        self._not_before = float("-inf")
        self._trouble = ""

    async def run(self) -> None:
        while True:
            await ticks.following_tick(_LOOK_SECONDS)
            await self.look()

    async def look(self) -> None:
        """Check the log's length, and hand over or restart if needed. Logs node and cluster errors, without raising."""
        shared = self._shared
        # Keep the previous `_led` while a running node does not answer: it may only be busy with writes.
        if shared.own.probe is not None or not shared.own.running:
            self._led = shared.cluster_view().leading
        shared.log_frames = shared.own.wal_indexes.frames() if self._led else None
        frames = shared.log_frames or 0
        self._long_looks = self._long_looks + 1 if frames >= LONG_FRAMES else 0
        now = asyncio.get_running_loop().time()
        if self._long_looks < _LOOKS or now < self._not_before:
            return
        try:
            heir = await self._commands.give_leadership_away()
            if heir:
                log.warning("the write-ahead log has %d frames, because reads never pause: %s leads now", frames, heir)
                shared.metrics.relieved("handover")
            elif frames >= HUGE_FRAMES:
                await self._commands.restart_node()
                log.warning("the write-ahead log had %d frames, and no other node can lead: this node restarts", frames)
                shared.metrics.relieved("restart")
            else:
                return
            self._not_before, self._trouble = asyncio.get_running_loop().time() + _PAUSE_SECONDS, ""
        except (errors.DbAccessorError, OSError) as error:
            self._not_before = now + _AGAIN_SECONDS
            if str(error) != self._trouble:  # Log a problem only once: it may last for days.
                log.warning("the write-ahead log has %d frames, and nothing could be done yet: %s", frames, error)
            self._trouble = str(error)
