"""On the leader, removes departed members. On other voters, replaces an outdated leader."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass

from dbaccessor import errors
from dbaccessor.client.connectors import Connector
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.leader.membership import Membership
from dbaccessor.member.proxy import drain
from dbaccessor.member.roster import Roster
from dbaccessor.state.disk_health import Disk
from dbaccessor.state.identity import controller_of
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_PAUSE_SECONDS = 0.5
# A leadership transfer takes effect within this time.
_DEPOSE_SECONDS = 2.0
# Within this time, the charm writes a new configuration on all units, except where the unit's agent is down.
_OUTDATED_SECONDS = 5.0


@dataclass
class LeaderDuties:
    """Periodically checks for departed members and an outdated leader."""

    membership: Membership
    roster: Roster
    connector: Connector
    disk: Disk
    cluster_view: Callable[[], ClusterView]

    def __post_init__(self) -> None:
        self._deposed_at = float("-inf")
        # When the leader's outdated configuration began to block a new node from joining. Infinity if it is not
        # blocking.
        self._join_blocked_since = math.inf

    async def run(self) -> None:
        """Run the checks until cancelled. A failure is logged, and retried in the next round."""
        while True:
            await ticks.next_tick(_PAUSE_SECONDS)
            try:
                await self.membership.remove_departed()
                await self._take_leadership_over()
            except (errors.DbAccessorError, OSError, TimeoutError) as error:
                log.log(logging.DEBUG if self.disk.problem else logging.WARNING, "leader duties failed: %s", error)

    async def _take_leadership_over(self) -> None:
        """Take over from a leader that refuses new nodes because its controller.conf is no longer being updated.

        If the leader has departed, no charm will update that file again, so take over immediately. If only its unit
        agent is down, take over once a new node has waited for a few seconds. Only a voter with a newer configuration
        takes over, so leadership cannot bounce between two voters.
        """
        view = self.cluster_view()
        now = asyncio.get_running_loop().time()
        identity = view.identity
        conf = self.roster.conf
        if identity is None or conf is None or view.leader in ("", identity.name) or view.local_role != "voter":
            return
        answer = view.leader_answer
        unjoined_ids = view.alive - {m.dqlite_id for m in view.members}
        is_outdated = answer is not None and answer.generation < conf.generation
        blocks_join = is_outdated and any(
            i in conf.others and a.dqlite_id in unjoined_ids for i, a in view.answers.items()
        )
        self._join_blocked_since = min(self._join_blocked_since, now) if blocks_join else math.inf
        if controller_of(view.leader) in conf.departed:
            reason = "it has been permanently removed"
        elif now - self._join_blocked_since >= _OUTDATED_SECONDS:
            reason = "its configuration is too old to let a new node join"
        else:
            return
        if identity.controller_id in conf.departed or now < self._deposed_at + _DEPOSE_SECONDS:
            return
        async with drain.drained_leader(self.connector.dialer, view.leader):
            self._deposed_at = asyncio.get_running_loop().time()
            deadline = self._deposed_at + _DEPOSE_SECONDS
            with closing(await self.connector.to_member(view.leader, deadline=deadline)) as connection:
                log.warning("taking over leadership from %s: %s", view.leader, reason)
                await connection.transfer(identity.dqlite_id)
