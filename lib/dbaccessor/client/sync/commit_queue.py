"""Queues the statements that commit by themselves, for all threads of a process.

The first thread in the queue commits those of the waiting threads too (`dbaccessor.client.core.group_commit`).
"""

from __future__ import annotations

import enum
import math
import threading
import time

from dbaccessor.client.core.group_commit import Group, Groups, Share
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.wait_queue import Place, WaitQueue
from dbaccessor.dqlite.protocol.calls import Call


class Duty(enum.Enum):
    """What a thread must do after its wait, before it leaves the queue."""

    COMMIT_ALONE = enum.auto()  # It is first, and no other statement waits.
    COMMIT_GROUP = enum.auto()  # It is first, and must get the write lock, and call `commit`.
    NOTHING = enum.auto()  # Another thread has sent its group, or the wait has timed out. Its share has the outcome.


class CommitQueue:
    """The waiting statements of the sessions of one database that have the same settings."""

    def __init__(self) -> None:
        self._groups = Groups()
        self.threads = WaitQueue()
        self._lock = threading.RLock()  # Guards the members of the groups.
        # The threads of the last group are about to come back. They join while the next one takes the write lock.
        self._expects_others = False

    def join(self, place: Place, call: Call) -> Share | None:
        """Queue the thread, and add its statement to a group. Return None if the statement must run alone."""
        self.threads.join(place)
        with self._lock:
            return self._groups.join(call, time.monotonic(), math.inf, place.occupied.locked)

    def wait(self, place: Place, share: Share, timeout_seconds: float) -> Duty:
        """Wait until the thread is first, or until another thread is done with its group."""
        group = share.group
        is_first = self.threads.wait(place, timeout_seconds, group.is_done)
        with self._lock:
            is_sent = group.is_sent
            is_single = len(group.shares) == 1 and not self._expects_others
            if not is_sent and (is_single or not is_first):
                share.leave()
        if is_sent:
            # The thread that commits the group is further ahead, and each of its steps has a deadline.
            self.threads.wait(place, math.inf, group.is_done)
            return Duty.NOTHING
        if not is_first:
            return Duty.NOTHING
        if is_single:
            return Duty.COMMIT_ALONE
        group.committer = share
        return Duty.COMMIT_GROUP

    async def commit(self, group: Group, work: ReplayableTransaction[SyncConnection]) -> None:
        """Close the group, and commit it in `work`, which has the write lock."""
        with self._lock:
            group.shares = [share for share in group.shares if share.is_wanted]
            group.is_sent = True
            self._expects_others = len(group.shares) > 1
        await self._groups.commit(work, group.shares, time.monotonic())
