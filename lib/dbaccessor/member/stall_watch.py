"""Detects that commits have stalled: the leader's entries wait for a long time before they are committed.

The leader measures this, and the other members repeat its report. Without a report, they compare their own views.

A stall is only reported, never acted on, because a bad link cannot be told from a busy one
(docs/explanation/failover.md).
"""

from __future__ import annotations

import collections
import logging
import math
import time
from collections.abc import Callable
from typing import Final

import msgspec

from dbaccessor import timing
from dbaccessor.dqlite.protocol.wire import Role
from dbaccessor.dqlite.raft.backlog import Backlog
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.policy import remedies
from dbaccessor.status import Stall
from dbaccessor.support.majority import quorum

log = logging.getLogger(__name__)

STALL_SECONDS: Final = 10.0


class StallWatch:
    """Tracks `stall`, which is None unless commits are known to have stalled. Use it on the worker's loop."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.stall: Stall | None = None
        # The stall as this node sees it. A follower also sees one if only its own link is slow.
        self.local_stall: Stall | None = None
        self._clock = clock
        self._had_leader_at = -math.inf
        # The leader's last index at each poll, with the time, until that entry has been committed.
        self._outstanding: collections.deque[tuple[int, float]] = collections.deque()
        self._acknowledged_index = 0
        # A quick election does not reset this, because one leader after another may fail to commit.
        self._waiting_since = math.inf
        self._assessed_at = -math.inf

    def poll(self, view: ClusterView, backlog: Backlog, node_indexes: tuple[int, int] | None) -> None:
        """Update `stall`. `node_indexes` are the node's commit index and last index, if it is running."""
        now = self._clock()
        self.local_stall = self._measure(view, backlog, node_indexes, now)
        answer = view.leader_answer
        if view.leading:
            stall = self.local_stall
        elif answer is not None:
            stall = answer.stall
        elif (shared_stall := _stall_of_followers(view)) is not None:
            stall = shared_stall
        else:
            # Don't clear the stall immediately, because a bad link also delays the leader's responses.
            if self.stall is not None and now - self._assessed_at >= timing.STALL_REPORT_SECONDS:
                log.warning("no longer reporting stalled commits, because no leader is responding")
                self.stall = None
            return
        self._assessed_at = now
        self._record(stall)

    def _measure(
        self, view: ClusterView, backlog: Backlog, node_indexes: tuple[int, int] | None, now: float
    ) -> Stall | None:
        """Update the timer, and return the new `local_stall`."""
        if view.leader:
            self._had_leader_at = now
        if view.leading and node_indexes is not None:
            commit_index, last_index = node_indexes
        else:
            commit_index, last_index = backlog.commit_index, backlog.last_index
        if view.leading:
            restart_at = self._track_entries(commit_index, last_index, now)
        else:  # On a slow link, the commit index can arrive long after the commit, so count the stored entries instead.
            self._outstanding.clear()
            restart_at = now if backlog.acknowledged_index != self._acknowledged_index else None
        if last_index <= commit_index or now - self._had_leader_at >= STALL_SECONDS:
            self._waiting_since = math.inf
        elif restart_at is not None:
            self._waiting_since = restart_at
        elif self._waiting_since == math.inf:
            self._waiting_since = now
        self._acknowledged_index = backlog.acknowledged_index
        if (seconds := now - self._waiting_since) < STALL_SECONDS:
            return None
        return Stall(int(seconds), last_index - commit_index, backlog.largest_bytes(commit_index))

    def _track_entries(self, commit_index: int, last_index: int, now: float) -> float | None:
        """If an entry has just been committed in time, return since when the oldest remaining one has waited.

        A late commit does not count, because the parts of a large transaction keep committing even on a useless link.
        """
        is_timely = False
        while self._outstanding and min(self._outstanding[0][0], last_index) <= commit_index:
            is_timely = now - self._outstanding.popleft()[1] < STALL_SECONDS
        if last_index > (self._outstanding[-1][0] if self._outstanding else commit_index):
            self._outstanding.append((last_index, now))
        return self._outstanding[0][1] if is_timely and self._outstanding else None

    def _record(self, stall: Stall | None) -> None:
        if stall is None:
            if self.stall is not None:
                log.warning("commits are no longer stalled, after at least %d s", self.stall.seconds)
            self.stall = None
        elif self.stall is None:
            log.warning("%s", remedies.stalled(stall, "").text)
            self.stall = stall
        else:  # Keep the description, because each change to the status line triggers a charm hook.
            self.stall = msgspec.structs.replace(self.stall, seconds=stall.seconds)


def _stall_of_followers(view: ClusterView) -> Stall | None:
    """Return a stall that so many of the leader's followers see that the other voters have no quorum, or None."""
    voter_ids = _voter_ids(view)
    answers = [view.running[i] for i in voter_ids if i in view.running]
    stalls = [a.local_stall for a in answers if a.local_stall is not None and a.leader == view.leader]
    if not view.leader or len(voter_ids) - len(stalls) >= quorum(len(voter_ids)):
        return None
    return min(stalls, key=lambda stall: stall.seconds, default=None)


def _voter_ids(view: ClusterView) -> list[int]:
    return [member.dqlite_id for member in view.members if member.role is Role.VOTER]
