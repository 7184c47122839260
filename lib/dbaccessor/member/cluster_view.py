"""Describes how the cluster looks to this controller at one moment: the leader, the members, its own role. Pure.

It combines three sources:

- this controller's node: its log names the members, unless the node is a spare
- the answers of other controllers: the leader's answer takes precedence
- the last known role of this node
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.member.policy import epochs
from dbaccessor.network.handshake import Answer, RolesReport
from dbaccessor.state.identity import Identity, controller_of

_ROLES = {str(role): role for role in Role}
_ASTRAY = "it is not following the leader; if this persists, restart it"
_UNSETTLED = "it has not heard from the leader yet"
_OTHER_DATA = "it is running but not using its data, for example after a restore; see its own status for what to do"
_LAGGING = "it is not storing new writes; if this persists, check its disk and whether large packets reach it (MTU)"
_REFUSING = "it is rejecting new writes while it waits for a snapshot or older entries; if this persists, see its log"


@dataclass(frozen=True)
class ClusterView:
    """The cluster as this controller sees it.

    `answers` has the other controllers' recent answers, by id. `own` is what this controller answers to them.
    `outdated` are the controllers that have not answered since the leader changed: they may name the previous one.
    `last_answers`, `absences`, `unsettled` and `unchanged_seconds` are those of `PeerWatch`.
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
        """Return the leader's raft name, or "". A non-voter that knows none trusts a leader that lists this node."""
        if self.probe is None or self.identity is None:
            return ""
        if self.probe.leader or self.local_role == "voter":
            return self.probe.leader
        answer = self.leader_answer
        return answer.name if answer is not None and self._is_in(answer) else ""

    @property
    def leading(self) -> bool:
        return self.identity is not None and self.probe is not None and self.probe.leader == self.identity.name

    @cached_property
    def running(self) -> dict[int, Answer]:
        """Return the answers of the nodes that run in this epoch, this one included, by Dqlite id."""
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
        """Return what the leader reports about the members. It is empty without a leader that makes such a report."""
        answer = self.own if self.leading else self.leader_answer
        return (answer.roles if answer is not None else None) or RolesReport()

    @property
    def ailing(self) -> dict[int, str]:
        """Return why members that answer cannot do their part, by Dqlite id. A member's own report comes first."""
        # An unsettled member needs no help, but the quorum cannot rely on it yet.
        told = {
            a.dqlite_id: _UNSETTLED if controller_id in self.unsettled else _ASTRAY
            for controller_id, a in self.answers.items()
            if controller_id not in self.outdated and a.dqlite_id in self.alive and self._is_astray(a)
        }
        told |= {m.dqlite_id: _OTHER_DATA for m in self.members if self._has_unused_data(m)}
        told |= dict.fromkeys(self.roles.lagging & self.alive, _LAGGING)
        told |= dict.fromkeys(self.roles.refusing & self.alive, _REFUSING)
        if (me := self.identity) is not None:
            # A faulty disk may have stopped a member's node. Its controller still reports the cause.
            told |= {a.dqlite_id: a.ailing for a in self.answers.values() if a.ailing and a.epoch == me.epoch}
            told |= {me.dqlite_id: self.own.ailing} if self.own.ailing else {}
        return told

    @property
    def domains(self) -> dict[int, str]:
        """Return the failure domains of the nodes that run, by Dqlite id."""
        return {dqlite_id: answer.failure_domain for dqlite_id, answer in self.running.items()}

    @property
    def others_can_shrink(self) -> bool:
        """Return whether every other member has said in its last answer that a database may shrink."""
        able = {answer.dqlite_id for answer in self.last_answers.values() if answer.can_shrink}
        unable = {member.dqlite_id for member in self.members} - able
        return self.identity is not None and unable == {self.identity.dqlite_id}

    @property
    def rivals(self) -> list[str]:
        """Return the ids of the controllers that hold another history of this cluster, in an epoch of equal number."""
        me = self.identity
        return [
            controller_id
            for controller_id, a in self.answers.items()
            if me is not None and a.cluster_uuid == me.cluster_uuid and epochs.rival_of(me.epoch, a.epoch)
        ]

    @property
    def removed(self) -> bool:
        """Return whether a leader says that this node is not a member."""
        return self.leader_answer is not None and not self._is_in(self.leader_answer)

    @cached_property
    def members(self) -> tuple[Member, ...]:
        """Return the members that the leader lists. Without the leader's answer, return those in this node's own log.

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
        """Return the answer of the controller that leads this cluster. Return None if no other controller leads."""
        own = self.identity
        following = self.probe.leader if self.probe is not None else ""
        if own is None or self.leading:
            return None
        same = [a for a in self.answers.values() if a.cluster_uuid == own.cluster_uuid and a.epoch == own.epoch]
        leaders = (a for a in same if a.leading and a.members and following in ("", a.name))
        # A machine restored to an old state may wrongly claim to lead. So choose the claimant with the most followers.
        return max(leaders, key=lambda leader: sum(a.leader == leader.name for a in same), default=None)

    def _is_astray(self, answer: Answer) -> bool:
        """Return whether the answering node follows a different leader from ours, or is a voter that follows none."""
        votes = any(m.dqlite_id == answer.dqlite_id and m.role is Role.VOTER for m in self.members)
        return self.leader != "" and answer.leader != self.leader and (votes or answer.leader != "")

    def _has_unused_data(self, member: Member) -> bool:
        """Return whether the member's process answers with data but no epoch, as it does after a withdrawn restore."""
        answer = self.answers.get(controller_of(member.name))
        return answer is not None and answer.holds_data and answer.epoch is None and not answer.running

    def _is_in(self, answer: Answer) -> bool:
        return self.identity is not None and any(m.dqlite_id == self.identity.dqlite_id for m in answer.members)


def members_of(facts: Iterable[MemberFact]) -> tuple[Member, ...]:
    """Convert the members in a controller's answer. An unknown role counts as spare."""
    return tuple(Member(f.dqlite_id, f.name, _ROLES.get(f.role, Role.SPARE)) for f in facts)
