"""Adds and removes members on the leader, one at a time, and watches the roles that Dqlite assigns to them.

A node that wants to join or leave asks the leader's worker, over a connection with the purpose *membership*. So one
process makes all changes, one after another (`lock`). Before each change, the worker waits until Dqlite has finished
its own changes of roles. Only the removal of a silent member does not wait. If the leader is deposed meanwhile, raft
rejects the change. If Dqlite's queue of role changes is stuck, the leader hands leadership to another node.
"""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import math
from collections.abc import Iterable
from contextlib import closing

from dbaccessor import errors
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.connection import Connection, Member, Role
from dbaccessor.member.sharedstate import Leading, SharedState
from dbaccessor.network.preamble import MembershipRequest, Outcome
from dbaccessor.schema import noderows
from dbaccessor.schema.namespaces import CONTROLLER
from dbaccessor.state.identity import controller_of

log = logging.getLogger(__name__)

_CHANGE_SECONDS = 5.0
# Dqlite checks the roles every second. If they are wrong for this long, Dqlite will not correct them.
_STUCK_SECONDS = 8.0
# The pause between two handovers to repair stuck roles. It is short: a handover costs less than a missing voter.
_NUDGE_PAUSE_SECONDS = 10.0


class Membership:
    """Carries out requests while this node leads. Hold `lock` while you change the members or their roles."""

    def __init__(self, shared: SharedState) -> None:
        self._shared = shared
        self._database = shared.databases.database(CONTROLLER)
        self.lock = asyncio.Lock()
        # The time at which the roles were first seen to differ from Dqlite's targets. Infinity while they match.
        self._off_target_since = math.inf
        self._nudged_at = self._promoted_at = -math.inf

    async def handle(self, request: MembershipRequest) -> Outcome:
        """Carry out one request to join or leave. If that is not possible, the outcome contains the reason."""
        log.info("%s requested by %s", request.operation, request.name)
        limit = self._shared.timing.join_seconds
        until = asyncio.get_running_loop().time() + limit
        try:
            async with asyncio.timeout_at(until), self.lock:
                outcome = await self._carry_out(request, until - _CHANGE_SECONDS)
        except TimeoutError:
            outcome = Outcome(False, f"this and earlier changes took more than {limit:g} s in total; ask again")
        except (errors.DbAccessorError, OSError) as error:
            outcome = Outcome(False, f"{type(error).__name__}: {error}")
        level = logging.INFO if outcome.done else logging.WARNING
        log.log(level, "%s of %s: %s", request.operation, request.name, outcome.reason)
        return outcome

    async def _carry_out(self, request: MembershipRequest, settled_by: float) -> Outcome:
        now = self._present(request)
        if isinstance(now, Outcome):
            return now
        with closing(await now.local.connect(_CHANGE_SECONDS)) as connection:
            await self._settle_roles(connection, settled_by)
            # Check again: during that wait, nodes may have started or stopped, or the configuration may have changed.
            now = self._present(request)
            if isinstance(now, Outcome):
                return now
            now = dataclasses.replace(now, members=await connection.cluster())
            if request.operation == "join":
                return await self._join(now, connection, request)
            return await self._leave(now, connection, request)

    def _present(self, request: MembershipRequest) -> Leading | Outcome:
        """Return the current state, or the reason why the request cannot be carried out now."""
        now = self._shared.leading()
        if now is None:
            return Outcome(False, "this node does not lead now")
        conf, controller_id = now.conf, request.controller_id
        if request.operation == "join" and controller_id in conf.departed:
            return Outcome(False, f"controller {controller_id} departed (generation {conf.generation})")
        # Under the charm, the certificate is proof enough: only units of the application get one. The leader's file
        # cannot list the unit if the leader's own unit is leaving, or if its agent is down.
        is_unit = conf.application and conf.tls == "required" and request.address
        if request.operation == "join" and controller_id not in conf.db_bind_addresses and not is_unit:
            missing = f"has no address of controller {controller_id} yet"
            return Outcome(False, f"the leader's configuration (generation {conf.generation}) {missing}")
        return now

    async def _join(self, now: Leading, connection: Connection, request: MembershipRequest) -> Outcome:
        if any(m.dqlite_id == request.dqlite_id for m in now.members):
            return Outcome(True, "is a member already")
        for old in now.members:
            # A controller has only one node. So remove its earlier node, whose data is lost or was put aside.
            if controller_of(old.name) == request.controller_id:
                try:
                    await connection.remove(old.dqlite_id)
                except errors.NotReady as error:
                    # A leader that is promoting a node refuses other changes for up to 50 s. So let another voter lead.
                    await self._change_leader(now, connection, f"{old.name} cannot be removed ({error})")
                    raise
                log.info("removed %s, which %s replaces", old.name, request.name)
        generation = max(now.conf.generation, request.generation)
        await noderows.record_joining(self._database, request, generation)
        if request.controller_id not in now.conf.db_bind_addresses:
            self._shared.remember_unlisted(request.controller_id, request.address, generation)
        try:
            await connection.add(request.dqlite_id, request.name)
        except (errors.NotReady, errors.NotLeader, errors.Refused):
            # The node was certainly not added. After any other error it may be a member, and its row must stay.
            await noderows.delete(self._database, request.name)
            raise
        # Ask all members now, so that the new one counts as alive. Otherwise the next change ignores its role.
        await self._shared.peers.round()
        return Outcome(True, f"added at generation {generation}")

    async def _leave(self, now: Leading, connection: Connection, request: MembershipRequest) -> Outcome:
        if request.dqlite_id == now.dqlite_id:
            return Outcome(False, "a leader cannot remove itself: it first has to hand over leadership")
        member = next((m for m in now.members if m.dqlite_id == request.dqlite_id), None)
        if member is None:
            # The node was removed already. Delete its row, in case the leader that removed it was interrupted.
            if all(m.name != request.name for m in now.members):
                await self._delete_row(request.name)
            return Outcome(True, "is no member")
        problem = await self.remove(now, connection, member)
        return Outcome(True, "removed") if problem is None else Outcome(False, problem)

    async def remove(self, now: Leading, connection: Connection, leaving: Member) -> str | None:
        """Remove this member and its row. Return why the member has to stay, or None if it was removed."""
        problem = removal_problem(now.members, leaving, now.alive)
        if problem is None and leaving.role == Role.VOTER:
            # Ask all members again: if another voter has died since, the quorum may need the voter that wants to leave.
            await self._shared.peers.round()
            present = self._shared.leading()
            if present is None:
                return "this node does not lead now"
            problem = removal_problem(now.members, leaving, present.alive)
        if problem is None:
            await connection.remove(leaving.dqlite_id)
            await self._delete_row(leaving.name)
        return problem

    async def _delete_row(self, name: str) -> None:
        """Delete a removed node's row. A failure is only logged, because raft, not the row, defines the members."""
        try:
            await noderows.delete(self._database, name)
        except errors.DbAccessorError as error:
            log.warning("the row of removed member %s stays for now: %s", name, error)

    # Roles

    def forget_roles(self) -> None:
        """Forget how long the roles have been wrong.

        Call this if they are right, if the target roles have changed, or if this node does not lead.
        """
        self._off_target_since = math.inf

    async def _settle_roles(self, connection: Connection, until: float) -> None:
        """Wait until the members that answer have the roles that Dqlite aims at.

        Give up after `settle_seconds`, or at `until` (on the loop's clock), so that the change itself still has time.
        Also repair stuck roles here, because a stream of requests can keep LeaderDuties from getting the lock.
        """
        clock = asyncio.get_running_loop()
        deadline = min(until, clock.time() + self._shared.timing.settle_seconds)
        while clock.time() < deadline and (now := self._shared.leading()) is not None:
            await self.look_at_roles(dataclasses.replace(now, members=await connection.cluster()), connection)
            if self._off_target_since == math.inf:
                return
            await asyncio.sleep(0.1)

    async def are_roles_settling(self, now: Leading, connection: Connection) -> bool:
        """Return whether Dqlite is still changing the roles, in which case the data has fewer replicas than planned."""
        await self.look_at_roles(now, connection)
        return 0 <= asyncio.get_running_loop().time() - self._off_target_since < self._shared.timing.settle_seconds

    async def look_at_roles(self, now: Leading, connection: Connection) -> None:
        """Hand leadership to another node if Dqlite has left the roles wrong for too long."""
        clock = asyncio.get_running_loop().time()
        problem = quorum.off_target(now.members, now.alive)
        self._off_target_since = min(self._off_target_since, clock) if problem is not None else math.inf
        stuck = clock - self._off_target_since
        if stuck < _STUCK_SECONDS:
            return
        if await self._change_leader(now, connection, f"the roles have been wrong for {stuck:.0f} s ({problem})"):
            return
        others = [m for m in now.members if m.dqlite_id in now.alive - {now.dqlite_id}]
        if others and clock - self._promoted_at >= _NUDGE_PAUSE_SECONDS:
            # A new leader would clear the stuck role changes, but no other voter answers. So promote a node first.
            self._promoted_at = clock
            heir = min(others, key=lambda m: m.role != Role.STANDBY)
            log.warning("the roles have been wrong for %.0f s (%s): making %s a voter", stuck, problem, heir.name)
            await connection.assign(heir.dqlite_id, Role.VOTER)

    async def _change_leader(self, now: Leading, connection: Connection, why: str) -> bool:
        """Hand leadership to another voter, which has no stuck role changes. Return whether such a voter answers."""
        voters = (m for m in now.members if m.role == Role.VOTER and m.dqlite_id in now.alive - {now.dqlite_id})
        heir, clock = next(voters, None), asyncio.get_running_loop().time()
        if heir is not None and clock - self._nudged_at >= _NUDGE_PAUSE_SECONDS:
            self._nudged_at = clock
            log.warning("%s: handing leadership to %s", why, heir.name)
            await connection.transfer(heir.dqlite_id)
        return heir is not None


def removal_problem(members: Iterable[Member], leaving: Member, alive: frozenset[int]) -> str | None:
    """Return why removing `leaving` now would lose the quorum, or None. `alive` holds Dqlite ids."""
    voters = [m for m in members if m.role == Role.VOTER and m.dqlite_id != leaving.dqlite_id]
    if not voters:
        return f"{leaving.name} is the last voter"
    answering = sum(m.dqlite_id in alive for m in voters)
    needed = quorum.quorum(len(voters))
    if answering < needed:
        return f"of the {len(voters)} voters that would remain, {answering} can be reached, but {needed} are needed"
    return None
