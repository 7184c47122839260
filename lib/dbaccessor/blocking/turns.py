"""Lets the threads of a process take turns with statements that commit by themselves.

The thread whose turn it is commits those of the waiting threads too (`dbaccessor.database.sharedcommit`).
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable

from dbaccessor.blocking.link import Link, finish
from dbaccessor.database.failover.journal import Outcome
from dbaccessor.database.failover.replay import Failover
from dbaccessor.database.sharedcommit import Group, Groups, Share
from dbaccessor.dqlite.exchange import Call


class Turns:
    """For the sessions of one database that have the same settings."""

    def __init__(self) -> None:
        self._groups = Groups()
        self._changed = threading.Condition()
        self._holder: Share | None = None
        # The threads of the last group are about to come back. They join while the next one takes the write lock.
        self._expects_others = False

    def commit(
        self, call: Call, patience_seconds: float, begin: Callable[[], Failover[Link]], alone: Callable[[], Outcome]
    ) -> Outcome:
        """Commit the statement in a group, for which `begin` takes the write lock. Or else return `alone()`."""
        with self._changed:
            share = self._groups.join(call, time.monotonic(), math.inf)
        if share is None:
            return alone()
        group = share.group
        try:
            self._wait(share, patience_seconds)
            if self._holder is share:
                if not share.is_wanted:
                    return alone()
                self._commit(group, begin())
        finally:
            with self._changed:
                share.leave()
                if self._holder is share:
                    self._holder, group.is_done = None, group.is_sent
                    self._changed.notify_all()
        return share.result() or alone()

    def _commit(self, group: Group, work: Failover[Link]) -> None:
        try:
            with self._changed:
                group.is_sent, self._expects_others = True, len(group.shares) > 1
            finish(self._groups.commit(work, group.shares, time.monotonic()))
        finally:
            work.release(close=True)

    def _wait(self, share: Share, seconds: float) -> None:
        """Wait for the turn, or for the end of the group. Leave the group if the statement is to run alone."""
        group = share.group
        with self._changed:
            self._changed.wait_for(lambda: self._holder is None or group.is_sent, seconds)
            if group.is_sent:
                self._changed.wait_for(lambda: group.is_done)  # Each step of the holder has a deadline.
            elif self._holder is None:
                self._holder = share
                if len(group.shares) == 1 and not self._expects_others:
                    share.leave()
            else:
                share.leave()
