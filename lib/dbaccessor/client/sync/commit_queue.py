"""Queues the statements that commit by themselves, for all threads of a process.

The first thread in the queue commits those of the waiting threads too (`dbaccessor.client.core.group_commit`).
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable

from dbaccessor.client.core.group_commit import Group, Groups, Share
from dbaccessor.client.core.journal import Outcome
from dbaccessor.client.core.replay import ReplayableTransaction
from dbaccessor.client.sync.connection import SyncConnection, finish
from dbaccessor.client.sync.wait_queue import Place, WaitQueue
from dbaccessor.dqlite.protocol.calls import Call


class CommitQueue:
    """For the sessions of one database that have the same settings."""

    def __init__(self) -> None:
        self._groups = Groups()
        self._queue = WaitQueue()
        self._lock = threading.RLock()  # Guards the members of the groups.
        # The threads of the last group are about to come back. They join while the next one takes the write lock.
        self._expects_others = False

    def commit(
        self,
        call: Call,
        timeout_seconds: float,
        begin: Callable[[], ReplayableTransaction[SyncConnection]],
        alone: Callable[[], Outcome],
    ) -> Share | Outcome | None:
        """Commit the statement in a group, for which `begin` takes the write lock, and return its share.

        If it is first and no other statement waits, return `alone()`. Return None if nothing was done.
        """

        def wait_and_commit(place: Place) -> Share | Outcome | None:
            with self._lock:
                share = self._groups.join(call, time.monotonic(), math.inf, place.occupied.locked)
            if share is None:
                return None
            group = share.group
            is_first = self._queue.wait(place, timeout_seconds, group.is_done)
            with self._lock:
                is_sent = group.is_sent
                is_single = len(group.shares) == 1 and not self._expects_others
                if not is_sent and (is_single or not is_first):
                    share.leave()
            if is_sent:
                # The thread that commits the group is further ahead, and each of its steps has a deadline.
                self._queue.wait(place, math.inf, group.is_done)
            elif not is_first:
                return None
            elif is_single:
                return alone()
            else:
                group.committer = share
                self._commit(group, begin())
            return share

        return self._queue.join(wait_and_commit)

    def _commit(self, group: Group, work: ReplayableTransaction[SyncConnection]) -> None:
        with self._lock:
            group.shares = [share for share in group.shares if share.is_wanted]
            group.is_sent = True
            self._expects_others = len(group.shares) > 1
        finish(self._groups.commit(work, group.shares, time.monotonic()))
