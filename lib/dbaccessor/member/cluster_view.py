"""A snapshot of the cluster as this controller sees it: the leader, the members and its own role. Pure.

It combines three sources:

- this controller's node, whose log lists the members unless the node is a spare
- the other controllers' responses, of which the leader's takes precedence
- this node's last known role
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.member.policy import epochs
from dbaccessor.network import peer_version
from dbaccessor.network.handshake import Answer, RolesReport
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.status import Stall

_ROLES = {str(role): role for role in Role}


@dataclass(frozen=True)
class ClusterView:
    """The cluster as this controller sees it.

    `answers` holds the other controllers' recent responses, by id, and `own` is this controller's response to them.
    `outdated` are the controllers that have not responded since the leader changed, and so may still report the
    previous one. `last_answers`, `absences`, `unsettled` and `unchanged_seconds` come from `PeerWatch`.
    """

    identity: Identity | None = None
    probe: Probe | None = None
    answers: Mapping[str, Answer] = field(default_factory=dict)
    remembered_role: str = ""
    own: Answer = field(default_factory=lambda: Answer(accepted=True))
    outdated: frozenset[str] = frozenset()
    last_answers: Mapping[str, Answer] = field(default_factory=dict)
    absences: Mapping[str, str] = field(default_factory=dict)
    unsettled: frozenset[str] = frozenset()
    unchanged_seconds: Mapping[str, float] = field(default_factory=dict)

    @cached_property
    def leader(self) -> str:
        """Return the leader's raft name, or "". A non-voter that knows of none trusts a leader that lists this node."""
        if self.probe is None or self.identity is None:
            return ""
        if self.probe.leader or self.local_role == "voter":
            return self.probe.leader
        answer = self.leader_answer
        return answer.name if answer is not None and self._is_listed_in(answer) else ""

    @property
    def leading(self) -> bool:
        return self.identity is not None and self.probe is not None and self.probe.leader == self.identity.name

    @cached_property
    def running(self) -> dict[int, Answer]:
        """Return the responses of the nodes running in this epoch, including this one, by Dqlite id."""
        me = self.identity
        if me is None:
            return {}
        others = {
            a.dqlite_id: a
            for a in self.answers.values()
            if a.running and a.cluster_uuid == me.cluster_uuid and a.epoch == me.epoch
        }
        return others if self.probe is None else {**others, me.dqlite_id: self.own}

    @cached_property
    def alive(self) -> frozenset[int]:
        return frozenset(self.running)

    @property
    def roles(self) -> RolesReport:
        """Return the leader's report on the members, or an empty report if no leader provides one."""
        answer = self.own if self.leading else self.leader_answer
        return (answer.roles if answer is not None else None) or RolesReport()

    @property
    def stall(self) -> Stall | None:
        """Return the stall of the leader's commits, or None if there is no leader or no known stall."""
        return self.own.stall if self.leader else None

    @property
    def member_problems(self) -> dict[int, Problem]:
        """Return the problem of each responding but unhealthy member, by Dqlite id. A member's own report wins."""
        # An unsettled member needs no help, but the quorum cannot rely on it yet.
        problems = {
            a.dqlite_id: Code.UNSETTLED() if controller_id in self.unsettled else Code.NOT_FOLLOWING()
            for controller_id, a in self.answers.items()
            if controller_id not in self.outdated and a.dqlite_id in self.alive and self._is_not_following(a)
        }
        problems |= {m.dqlite_id: Code.DATA_NOT_IN_USE() for m in self.members if self._has_unused_data(m)}
        problems |= {i: Code.LAGGING() for i in self.roles.lagging & self.alive}
        problems |= {i: Code.REFUSING() for i in self.roles.refusing & self.alive}
        has_parts = any(answer.has_parts for answer in self.running.values())
        for answer in self.answers.values():
            if answer.dqlite_id in self.alive and (problem := peer_version.find_problem(answer, has_parts)):
                problems[answer.dqlite_id] = Code.MEMBER_UNSUPPORTED(detail=problem)
        if (me := self.identity) is not None:
            # A faulty disk may have stopped a member's node. Its controller still reports the cause.
            reports = {a.dqlite_id: a.ailing for a in self.answers.values() if a.ailing and a.epoch == me.epoch}
            reports |= {me.dqlite_id: self.own.ailing} if self.own.ailing else {}
            problems |= {i: Code.MEMBER_UNHEALTHY(detail=detail) for i, detail in reports.items()}
        return problems

    @property
    def domains(self) -> dict[int, str]:
        """Return the failure domains of the running nodes, by Dqlite id."""
        return {dqlite_id: answer.failure_domain for dqlite_id, answer in self.running.items()}

    @property
    def rivals(self) -> list[str]:
        """Return the ids of the controllers that have a diverging history under the same epoch number."""
        me = self.identity
        return [
            controller_id
            for controller_id, a in self.answers.items()
            if me is not None and a.cluster_uuid == me.cluster_uuid and epochs.rival_of(me.epoch, a.epoch)
        ]

    @property
    def removed(self) -> bool:
        """Return whether a leader reports that this node is not a member."""
        return self.leader_answer is not None and not self._is_listed_in(self.leader_answer)

    @cached_property
    def members(self) -> tuple[Member, ...]:
        """Return the members that the leader lists or, if it has not responded, those in this node's own log.

        A spare has no log, so without the leader it knows no members.
        """
        if self.leader_answer is not None:
            return members_of(self.leader_answer.members)
        return members_of(self.probe.members) if self.probe is not None else ()

    @property
    def co_voter(self) -> str:
        """Return the other voter's raft name if this node's log has two voters, this node and one other; else ""."""
        if self.probe is None or self.identity is None:
            return ""
        voters = {m.name for m in self.probe.members if m.role == "voter"}
        others = voters - {self.identity.name}
        return others.pop() if len(voters) == 2 and len(others) == 1 else ""

    @cached_property
    def local_role(self) -> str:
        """Return this node's role. If `members` does not list this node, return its last known role, or ""."""
        if self.identity is None:
            return ""
        for member in self.members:
            if member.dqlite_id == self.identity.dqlite_id:
                return str(member.role)
        return self.remembered_role

    @cached_property
    def leader_answer(self) -> Answer | None:
        """Return the leader's response, or None if no other controller is the leader."""
        identity = self.identity
        followed_leader = self.probe.leader if self.probe is not None else ""
        if identity is None or self.leading:
            return None
        same_epoch_answers = [
            a for a in self.answers.values() if a.cluster_uuid == identity.cluster_uuid and a.epoch == identity.epoch
        ]
        leaders = (a for a in same_epoch_answers if a.leading and a.members and followed_leader in ("", a.name))
        # A machine restored to an old state may wrongly claim to lead, so choose the claimant with the most followers.
        return max(leaders, key=lambda leader: sum(a.leader == leader.name for a in same_epoch_answers), default=None)

    def _is_not_following(self, answer: Answer) -> bool:
        """Return whether the node follows a different leader from ours, or is a voter that follows none."""
        is_voter = any(m.dqlite_id == answer.dqlite_id and m.role is Role.VOTER for m in self.members)
        return self.leader != "" and answer.leader != self.leader and (is_voter or answer.leader != "")

    def _has_unused_data(self, member: Member) -> bool:
        """Return whether the member reports data but no epoch, as it does after a withdrawn restore."""
        answer = self.answers.get(controller_of(member.name))
        return answer is not None and answer.holds_data and answer.epoch is None and not answer.running

    def _is_listed_in(self, answer: Answer) -> bool:
        return self.identity is not None and any(m.dqlite_id == self.identity.dqlite_id for m in answer.members)


def members_of(facts: Iterable[MemberFact]) -> tuple[Member, ...]:
    """Convert the members in a controller's response. An unknown role is treated as spare."""
    return tuple(Member(f.dqlite_id, f.name, _ROLES.get(f.role, Role.SPARE)) for f in facts)
