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
# A transfer of leadership takes effect within this time.
_DEPOSE_SECONDS = 2.0
# Within this time, the charm writes a new configuration on all units, except where the unit's agent is down.
_OUTDATED_SECONDS = 5.0


@dataclass
class LeaderDuties:
    """Checks the members and the leader in rounds."""

    membership: Membership
    roster: Roster
    connector: Connector
    disk: Disk
    cluster_view: Callable[[], ClusterView]

    def __post_init__(self) -> None:
        self._deposed_at = float("-inf")
        # The time since which the leader's outdated configuration has kept a new node out. Infinity if it does not.
        self._kept_out_since = math.inf

    async def run(self) -> None:
        """Do the duties until cancelled. A failure is logged, and the next round tries again."""
        while True:
            await ticks.next_tick(_PAUSE_SECONDS)
            try:
                await self.membership.remove_departed()
                await self._take_leadership_over()
            except (errors.DbAccessorError, OSError, TimeoutError) as error:
                log.log(logging.DEBUG if self.disk.problem else logging.WARNING, "leader duties failed: %s", error)

    async def _take_leadership_over(self) -> None:
        """Take leadership from a leader that refuses new nodes, because its controller.conf is no longer updated.

        If the leader has departed for good, no charm updates that file any more: take over at once. If only the agent
        of the leader's unit is down, take over after a new node has waited for some seconds.
        Only a voter with a newer configuration takes leadership, so two voters cannot take it from each other in turn.
        """
        view = self.cluster_view()
        clock = asyncio.get_running_loop().time()
        identity = view.identity
        conf = self.roster.conf
        if identity is None or conf is None or view.leader in ("", identity.name) or view.local_role != "voter":
            return
        answer = view.leader_answer
        waiting = view.alive - {m.dqlite_id for m in view.members}
        behind = answer is not None and answer.generation < conf.generation
        keeps_out = behind and any(i in conf.others and a.dqlite_id in waiting for i, a in view.answers.items())
        self._kept_out_since = min(self._kept_out_since, clock) if keeps_out else math.inf
        if controller_of(view.leader) in conf.departed:
            why = "it has been permanently removed"
        elif clock - self._kept_out_since >= _OUTDATED_SECONDS:
            why = "its configuration is too old to let a new node join"
        else:
            return
        if identity.controller_id in conf.departed or clock < self._deposed_at + _DEPOSE_SECONDS:
            return
        async with drain.drained_leader(self.connector.dialer, view.leader):
            self._deposed_at = asyncio.get_running_loop().time()
            deadline = self._deposed_at + _DEPOSE_SECONDS
            with closing(await self.connector.to_member(view.leader, deadline=deadline)) as connection:
                log.warning("taking over leadership from %s: %s", view.leader, why)
                await connection.transfer(identity.dqlite_id)
