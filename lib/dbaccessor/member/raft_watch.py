"""Detects that the local node is running but can no longer follow a leader, and decides when to restart it.

| fault | symptom |
|---|---|
| raft has stopped: a write of its term failed, or the leader lacks committed entries | the node ignores messages |
| a leader's snapshot was not installed. libdqlite then acknowledges it anyway | the node has rejected the snapshot |
| the node's log does not match the leader's | the node rejects every message |
| the leader lacks entries that were committed before the node started | the proxy withholds the leader's messages |

The engine itself reports that raft has stopped, for example for lack of memory, so no leader is needed to detect that.
If the cause is a failed write, `state.disk_health` decides when to restart, and this module is inactive.

A restart loses nothing: the node keeps its log, its term and its vote. If the log then turns out to be damaged, or
contradicts the leader's, the member fetches the data again, but only after `member.commit_barrier`. Meanwhile it
reports the fault, so that the leader gives its role to another member.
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
CONTRADICTED: Final = "the leader lacks entries that its node has committed"

# A healthy node follows a leader as soon as it has received the leader's first message, which may take seconds if the
# message is large. A node therefore counts as ignoring its leader only after this time and this many messages.
_IGNORING_SECONDS = 2.0
_MIN_MESSAGES = 10
_MIN_REFUSALS = 100
# The delay between restarts doubles from the minimum to the maximum, because a fault may recur every time.
_MIN_PAUSE_SECONDS = 10.0
_MAX_PAUSE_SECONDS = 600.0


class RaftWatch:
    """Detects a node that is running but can no longer follow a leader.

    This object outlives node restarts. `fault` is "" or one of the messages above, and stays set until the node follows
    a leader again.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.fault = ""
        self._clock = clock
        self._is_present = False  # Whether the fault has been seen since the node last started.
        # While a voter reports no leader: when that began, and the number of leader messages at that time.
        self._leaderless_since: tuple[float, int] | None = None
        # While the node leaves messages unanswered: when that began, and how many it had sent at that time.
        self._mute_since: tuple[float, int] | None = None
        self._restart_at = -math.inf
        self._pause_seconds = _MIN_PAUSE_SECONDS

    @property
    def restart_due(self) -> bool:
        return self._is_present and self._clock() >= self._restart_at

    def record_fault(self, fault: str) -> None:
        self.fault = fault
        self._is_present = True

    def record_stop(self) -> None:
        if self._is_present:
            now = self._clock()
            is_repeated = now < self._restart_at + _MAX_PAUSE_SECONDS
            self._pause_seconds = (
                min(2 * self._pause_seconds, _MAX_PAUSE_SECONDS) if is_repeated else _MIN_PAUSE_SECONDS
            )
            self._restart_at = now + self._pause_seconds
        self._is_present = False
        self._leaderless_since = None
        self._mute_since = None

    async def poll(
        self, node: LocalNode, terms: Terms, probe: Probe | None, role: str, leader: MemberFact | None, timing: Timing
    ) -> None:
        """Check the running node for faults. `leader` is another responding member that claims to be the leader."""
        if probe is None:
            self._leaderless_since = self._mute_since = None  # A busy node may yet act on the messages that arrive.
            return
        following = terms.following
        is_voter = any(m.dqlite_id == terms.dqlite_id and m.role == "voter" for m in probe.members)
        is_leaderless = self._stays_leaderless(terms.spoken if is_voter and not probe.leader else None)
        is_mute = await self._stays_mute(node, following, None if is_voter else leader, timing)
        if fault := STOPPED if is_leaderless or is_mute else _find_fault(following, timing):
            self.record_fault(fault)
        elif not self._is_present or following.unanswered < _MIN_MESSAGES:
            self._is_present = False
            is_leader = any(m.dqlite_id == terms.dqlite_id and m.name == probe.leader for m in probe.members)
            # Neither a leader nor a spare receives messages that it could accept.
            self.fault = "" if following.accepted >= _MIN_MESSAGES or is_leader or role == "spare" else self.fault

    def _stays_leaderless(self, message_count: int | None) -> bool:
        """Return whether a voter receives leader messages but reports no leader. The count is None for other nodes."""
        if message_count is None:
            self._leaderless_since = None
            return False
        since, initial_count = self._leaderless_since = self._leaderless_since or (self._clock(), message_count)
        return message_count - initial_count >= _MIN_MESSAGES and self._clock() - since >= _IGNORING_SECONDS

    async def _stays_mute(
        self, node: LocalNode, following: Following, leader: MemberFact | None, timing: Timing
    ) -> bool:
        """Return whether the node has stopped responding. This is for stand-bys and spares, which report no leader.

        A node that is waiting for its disk also leaves entries unanswered, but it still rejects a pre-vote immediately.
        """
        if leader is None or following.unanswered < _MIN_MESSAGES:
            self._mute_since = None
            return False
        if self._mute_since is None or self._mute_since[1] != following.sent:
            self._mute_since = self._clock(), following.sent
        with contextlib.suppress(OSError):  # The node has just stopped.
            await node.send_as(leader, requests.connection_probe(leader.dqlite_id))
        return self._clock() - self._mute_since[0] >= timing.mute_seconds


def _find_fault(following: Following, timing: Timing) -> str:
    if following.is_contradicted:
        return CONTRADICTED
    if following.install_failed:
        return NOT_INSTALLED
    is_refusing = following.refused >= _MIN_REFUSALS and following.refusing_seconds >= timing.refusing_seconds
    return REFUSING if is_refusing else ""
