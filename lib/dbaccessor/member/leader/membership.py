"""Adds and removes members on the leader, one at a time.

A node that wants to join or leave sends a request to the leader's worker over a *membership* connection, so a single
process makes all changes in sequence. Before removing a responding member, the worker lets the role manager give that
member's vote to another. `change_gate` sends each change once raft allows it.
"""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections.abc import Iterable

from dbaccessor import errors
from dbaccessor.client.aio.database import Database
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.dqlite.roles.manager import RoleManager
from dbaccessor.member import node_rows
from dbaccessor.member.leader.change_gate import ChangeGate
from dbaccessor.member.leader.local_leader import Leading, LocalLeader
from dbaccessor.member.roster import Roster
from dbaccessor.modes import Mode, Rule
from dbaccessor.network.handshake import MembershipRequest, Outcome
from dbaccessor.state.identity import controller_of

log = logging.getLogger(__name__)

_CHANGE_SECONDS = 5.0


@dataclasses.dataclass(frozen=True)
class Membership:
    """Handles join and leave requests, and removes departed members, while this node is the leader."""

    leader: LocalLeader
    gate: ChangeGate
    roles: RoleManager
    roster: Roster
    database: Database

    async def handle(self, request: MembershipRequest) -> Outcome:
        """Handle one request to join or leave. On failure, the outcome gives the reason."""
        log.info("%s requested by %s", request.operation, request.name)
        limit_seconds = self.leader.timing.join_seconds
        deadline = asyncio.get_running_loop().time() + limit_seconds
        try:
            async with asyncio.timeout_at(deadline), self.roles.lock:
                outcome = await self._execute(request, deadline - _CHANGE_SECONDS)
        except TimeoutError:
            outcome = Outcome(False, f"this and earlier changes took more than {limit_seconds:g} s in total; try again")
        except (errors.DbAccessorError, OSError) as error:
            outcome = Outcome(False, f"{type(error).__name__}: {error}")
        level = logging.INFO if outcome.done else logging.WARNING
        log.log(level, "%s of %s: %s", request.operation, request.name, outcome.reason)
        return outcome

    async def remove_departed(self) -> None:
        """Remove one member that controller.conf lists as departed, if possible. Raises DbAccessorError or OSError."""
        if not _departed_members(self.leader.leading()):
            return
        async with self.roles.lock:
            leading = self.leader.leading()
            if leading is not None and all(member.dqlite_id in leading.alive for member in _departed_members(leading)):
                await self.roles.settle(self.leader.timing.settle_seconds)
            if (leading := self.leader.leading()) is None:
                return
            leading = dataclasses.replace(leading, members=await self.gate.members())
            for member in _departed_members(leading):
                if (problem := await self._remove(leading, member)) is None:
                    log.info("removed departed member %s", member.name)
                    return
                log.warning("cannot remove departed member %s yet: %s", member.name, problem)

    async def _execute(self, request: MembershipRequest, settle_deadline: float) -> Outcome:
        if request.operation == "leave":
            remaining_seconds = settle_deadline - asyncio.get_running_loop().time()
            await self.roles.settle(min(remaining_seconds, self.leader.timing.settle_seconds))
        leading = self._check_request(request)
        if isinstance(leading, Outcome):
            return leading
        leading = dataclasses.replace(leading, members=await self.gate.members())
        if request.operation == "join":
            return await self._join(leading, request)
        return await self._leave(leading, request)

    def _check_request(self, request: MembershipRequest) -> Leading | Outcome:
        """Return the cluster's current state, or a failed Outcome if the request cannot be handled now."""
        leading = self.leader.leading()
        if leading is None:
            return Outcome(False, "this node is not the leader")
        conf = leading.conf
        controller_id = request.controller_id
        if request.operation == "join" and controller_id in conf.departed:
            return Outcome(False, f"{conf.noun} {controller_id} departed (generation {conf.generation})")
        # Under the charm, the certificate is sufficient proof, because only the application's units get one. The
        # leader's file cannot list the unit if the leader's own unit is leaving, or if its agent is down.
        is_unit = conf.has_rule(Rule.CERTIFICATE_PERMITS_JOIN) and conf.tls == "required" and request.address
        if request.operation == "join" and controller_id not in conf.db_bind_addresses and not is_unit:
            problem = f"has no address for {conf.noun} {controller_id} yet"
            if conf.mode is Mode.STANDALONE:
                problem += "; run dbaccessor add-member or replace-member on a member of the cluster"
            return Outcome(False, f"the leader's configuration (generation {conf.generation}) {problem}")
        return leading

    async def _join(self, leading: Leading, request: MembershipRequest) -> Outcome:
        if any(m.dqlite_id == request.dqlite_id for m in leading.members):
            return Outcome(True, "is already a member")
        for old in leading.members:
            # A controller has only one node, so remove its earlier node, whose data was lost or put aside.
            if controller_of(old.name) == request.controller_id:
                await self.gate.remove(old.dqlite_id)
                log.info("removed %s, which is replaced by %s", old.name, request.name)
        generation = max(leading.conf.generation, request.generation)
        await node_rows.record_joining(self.database, request, generation, leading.cluster_uuid)
        if request.controller_id not in leading.conf.db_bind_addresses:
            self.roster.remember_unlisted(request.controller_id, request.address, generation)
        try:
            await self.gate.add(request.dqlite_id, request.name)
        except (errors.NotReady, errors.NotLeader, errors.Refused):
            # The node was certainly not added. After any other error it may be a member, and its row must stay.
            await node_rows.delete(self.database, request.name)
            raise
        self.roles.check_now()
        return Outcome(True, f"added at generation {generation}")

    async def _leave(self, leading: Leading, request: MembershipRequest) -> Outcome:
        if request.dqlite_id == leading.dqlite_id:
            return Outcome(False, "a leader cannot remove itself: it must transfer leadership first")
        member = next((m for m in leading.members if m.dqlite_id == request.dqlite_id), None)
        if member is None:
            # The node was removed already. Delete its row, in case the leader that removed it was interrupted.
            if all(m.name != request.name for m in leading.members):
                await self._delete_row(request.name)
            return Outcome(True, "is not a member")
        problem = await self._remove(leading, member)
        return Outcome(True, "removed") if problem is None else Outcome(False, problem)

    async def _remove(self, leading: Leading, leaving: Member) -> str | None:
        """Remove this member and its row. Return why it cannot be removed, or None on success."""
        problem = removal_problem(leading.members, leaving, leading.alive)
        if problem is None and leaving.role == Role.VOTER:
            # Poll the members again: if another voter has failed since, the quorum may need the voter that is leaving.
            await self.leader.poll()
            latest = self.leader.leading()
            if latest is None:
                return "this node is not the leader"
            problem = removal_problem(leading.members, leaving, latest.alive)
        if problem is None:
            await self.gate.remove(leaving.dqlite_id)
            self.roles.check_now()
            await self._delete_row(leaving.name)
        return problem

    async def _delete_row(self, name: str) -> None:
        """Delete a removed node's row. A failure is only logged, because raft, not the row, defines the members."""
        try:
            await node_rows.delete(self.database, name)
        except errors.DbAccessorError as error:
            log.warning("cannot delete the row of removed member %s yet: %s", name, error)


def _departed_members(leading: Leading | None) -> list[Member]:
    """Return the departed members, silent ones first: removing a responding voter first could cost the quorum."""
    if leading is None:
        return []
    members = [
        m
        for m in leading.members
        if controller_of(m.name) in leading.conf.departed and m.dqlite_id != leading.dqlite_id
    ]
    return sorted(members, key=lambda m: m.dqlite_id in leading.alive)


def removal_problem(members: Iterable[Member], leaving: Member, alive: frozenset[int]) -> str | None:
    """Return why removing `leaving` now would lose the quorum, or None. `alive` holds Dqlite ids."""
    voters = [m for m in members if m.role == Role.VOTER and m.dqlite_id != leaving.dqlite_id]
    if not voters:
        return f"{leaving.name} is the last voter"
    reachable = sum(m.dqlite_id in alive for m in voters)
    majority = quorum.quorum(len(voters))
    if reachable < majority:
        return f"of the {len(voters)} voters that would remain, {reachable} can be reached, but {majority} are needed"
    return None
