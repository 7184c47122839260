"""On the leader, removes departed members and watches the roles. On other voters, replaces an outdated leader."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import math
from contextlib import closing

from dbaccessor import errors, ticks
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.connection import Connection
from dbaccessor.member.leader.membership import Membership
from dbaccessor.member.sharedstate import Leading, SharedState
from dbaccessor.state.identity import controller_of

log = logging.getLogger(__name__)

_PAUSE_SECONDS = 0.5
_CHANGE_SECONDS = 5.0
# A transfer of leadership takes effect within this time.
_DEPOSE_SECONDS = 2.0
# Within this time, the charm writes a new configuration on all units, except where the unit's agent is down.
_OUTDATED_SECONDS = 5.0


class LeaderDuties:
    """Checks the members and their roles in rounds. A round never changes them while `membership` serves a request."""

    def __init__(self, shared: SharedState, membership: Membership) -> None:
        self._shared = shared
        self._membership = membership
        self._deposed_at = float("-inf")
        # The time since which the leader's outdated configuration has kept a new node out. Infinity if it does not.
        self._kept_out_since = math.inf

    async def run(self) -> None:
        """Do the duties until cancelled. A failure is logged, and the next round tries again."""
        while True:
            await ticks.following_tick(_PAUSE_SECONDS)
            try:
                await self.look()
                await self._take_leadership_over()
            except (errors.DbAccessorError, OSError, TimeoutError) as error:
                log.log(logging.DEBUG if self._shared.disk.problem else logging.WARNING, "duties: %s", error)

    async def look(self) -> None:
        now = self._shared.leading()
        if now is None:
            self._membership.forget_roles()
            return
        if self._membership.lock.locked():
            return
        departed = any(controller_of(m.name) in now.conf.departed for m in now.members)
        if not departed and quorum.off_target(now.members, now.alive) is None:
            self._membership.forget_roles()
            return
        async with self._membership.lock:
            with closing(await now.local.connect(_CHANGE_SECONDS)) as connection:
                now = dataclasses.replace(now, members=await connection.cluster())
                if not await self._remove_departed(now, connection):
                    await self._membership.look_at_roles(now, connection)

    async def _remove_departed(self, now: Leading, connection: Connection) -> bool:
        """Remove one departed member, if one can be removed now. Return whether a member was removed."""
        gone = [m for m in now.members if controller_of(m.name) in now.conf.departed and m.dqlite_id != now.dqlite_id]
        # Remove silent members first. If a voter that answers were removed first, the rest might have no majority.
        for member in sorted(gone, key=lambda m: m.dqlite_id in now.alive):
            if member.dqlite_id in now.alive and await self._membership.are_roles_settling(now, connection):
                # Stop here: the list is sorted, so the remaining members answer too and must wait as well.
                log.info("departed member %s stays until Dqlite has changed the roles", member.name)
                return False
            problem = await self._membership.remove(now, connection, member)
            if problem is None:
                self._membership.forget_roles()
                log.info("removed departed member %s", member.name)
                return True
            log.warning("departed member %s stays for now: %s", member.name, problem)
        return False

    async def _take_leadership_over(self) -> None:
        """Take leadership from a leader that refuses new nodes, because its controller.conf is no longer updated.

        If the leader has departed for good, no charm updates that file any more: take over at once. If only the agent
        of the leader's unit is down, take over after a new node has waited for some seconds.
        Only a voter with a newer configuration takes leadership, so two voters cannot take it from each other in turn.
        """
        shared, clock = self._shared, asyncio.get_running_loop().time()
        identity, conf, view = shared.identity, shared.conf, shared.cluster_view()
        if identity is None or conf is None or view.leader in ("", identity.name) or view.own_role != "voter":
            return
        word, waiting = view.leaders_word, view.alive - {m.dqlite_id for m in view.members}
        behind = word is not None and word.generation < conf.generation
        keeps_out = behind and any(i in conf.others and a.dqlite_id in waiting for i, a in view.answers.items())
        self._kept_out_since = min(self._kept_out_since, clock) if keeps_out else math.inf
        if controller_of(view.leader) in conf.departed:
            why = "it has departed for good"
        elif clock - self._kept_out_since >= _OUTDATED_SECONDS:
            why = "its configuration is too old to let a new node join"
        else:
            return
        if identity.controller_id in conf.departed or clock < self._deposed_at + _DEPOSE_SECONDS:
            return
        self._deposed_at = clock
        with closing(await shared.connector.to_member(view.leader, deadline=clock + _DEPOSE_SECONDS)) as connection:
            log.warning("taking over leadership from %s: %s", view.leader, why)
            await connection.transfer(identity.dqlite_id)
