"""Notices that the local node runs but can no longer follow a leader, and says when to restart it.

| fault | sign |
|---|---|
| raft has stopped: a write of its term failed, or the leader lacks committed entries | the node ignores messages |
| a leader's snapshot was not installed. libdqlite then acknowledges it anyway | the node has rejected the snapshot |
| the node's log does not fit the leader's | the node refuses every message |

The engine reports a failed write itself. `state.disk_health` then says when to restart, and this module rests.

A restart gives up nothing: the node keeps its log, its term and its vote. If the log then proves damaged, or
contradicts the leader's, the member fetches the data anew, but only after `member.commit_barrier`. Meanwhile it reports
the fault, so that the leader lets another member take its role.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable
from typing import Final

from dbaccessor.dqlite.local_node import LocalNode, MemberFact, Probe
from dbaccessor.dqlite.raft import requests
from dbaccessor.dqlite.raft.following import Following
from dbaccessor.network.raft_terms import Terms
from dbaccessor.timing import Timing

STOPPED: Final = "Raft has stopped in its node"
NOT_INSTALLED: Final = "its node could not install the leader's snapshot"
REFUSING: Final = "its node rejects all of the leader's entries"

# A healthy node follows a leader as soon as it has received the leader's first message. That may take seconds if the
# message is large. So a node counts as ignoring its leader only after this time and this many messages.
_IGNORING_SECONDS = 2.0
_MESSAGES = 10
_REFUSALS = 100
# The pause between restarts doubles from the first value to the second, because a fault may return each time.
_MIN_PAUSE_SECONDS = 10.0
_MAX_PAUSE_SECONDS = 600.0


class RaftWatch:
    """Detects a node that runs, but can no longer follow a leader.

    Outlives the runs of the node. `fault` is "" or one of the sentences above, and stays until the node follows.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.fault = ""
        self._clock = clock
        self._is_present = False  # Whether the fault was seen in this run of the node.
        # While a voter names no leader: the time at which that began, and the count of leaders' messages then.
        self._leaderless: tuple[float, int] | None = None
        # While the node leaves messages unanswered: the time at which that began, and the count of its own messages.
        self._mute: tuple[float, int] | None = None
        self._restart_at = -math.inf
        self._pause_seconds = _MIN_PAUSE_SECONDS

    @property
    def restart_due(self) -> bool:
        return self._is_present and self._clock() >= self._restart_at

    def record_stop(self) -> None:
        if self._is_present:
            now = self._clock()
            is_repeated = now < self._restart_at + _MAX_PAUSE_SECONDS
            self._pause_seconds = (
                min(2 * self._pause_seconds, _MAX_PAUSE_SECONDS) if is_repeated else _MIN_PAUSE_SECONDS
            )
            self._restart_at = now + self._pause_seconds
        self._is_present = False
        self._leaderless = None
        self._mute = None

    async def poll(
        self, node: LocalNode, terms: Terms, probe: Probe | None, role: str, leader: MemberFact | None, timing: Timing
    ) -> None:
        """Judge the running node. `leader` is another member that answers this controller, and says that it leads."""
        if probe is None:
            self._leaderless = self._mute = None  # A busy node may yet follow the messages that arrive meanwhile.
            return
        following = terms.following
        votes = any(m.dqlite_id == terms.dqlite_id and m.role == "voter" for m in probe.members)
        is_leaderless = self._stays_leaderless(terms.spoken if votes and not probe.leader else None)
        is_mute = await self._stays_mute(node, following, None if votes else leader, timing)
        if fault := STOPPED if is_leaderless or is_mute else _fault_in(following, timing):
            self.fault = fault
            self._is_present = True
        elif not self._is_present or following.unanswered < _MESSAGES:
            self._is_present = False
            leads = any(m.dqlite_id == terms.dqlite_id and m.name == probe.leader for m in probe.members)
            # Neither a leader nor a spare gets messages that it could accept.
            self.fault = "" if following.accepted >= _MESSAGES or leads or role == "spare" else self.fault

    def _stays_leaderless(self, spoken: int | None) -> bool:
        """Return whether a voter gets a leader's messages, but names no leader. `spoken` is None for any other node."""
        if spoken is None:
            self._leaderless = None
            return False
        since, before = self._leaderless = self._leaderless or (self._clock(), spoken)
        return spoken - before >= _MESSAGES and self._clock() - since >= _IGNORING_SECONDS

    async def _stays_mute(
        self, node: LocalNode, following: Following, leader: MemberFact | None, timing: Timing
    ) -> bool:
        """Return whether the node answers nothing. This is for stand-bys and spares, which never name their leader.

        A node that waits for its disk leaves entries unanswered too. But it still refuses a pre-vote at once.
        """
        if leader is None or following.unanswered < _MESSAGES:
            self._mute = None
            return False
        if self._mute is None or self._mute[1] != following.sent:
            self._mute = self._clock(), following.sent
        with contextlib.suppress(OSError):  # The node has just stopped.
            await node.send_as(leader, requests.connection_probe(leader.dqlite_id))
        return self._clock() - self._mute[0] >= timing.mute_seconds


def _fault_in(following: Following, timing: Timing) -> str:
    if following.install_failed:
        return NOT_INSTALLED
    is_refusing = following.refused >= _REFUSALS and following.refusing_seconds >= timing.refusing_seconds
    return REFUSING if is_refusing else ""
