"""Decides whether a leaving unit may stop controllerd, or must wait because it may hold the last copy. Pure.

A unit can safely be removed in three cases:

- Its node has left the cluster. The remaining voters have committed that change, so they also have all earlier writes.
- No unit is staying, as after `juju remove-application`.
- The voters on the leaving units don't form a quorum, so every acknowledged write is also on a voter that stays.
  However, the unit waits if a staying voter is down and the cluster would lose its quorum.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

import db_cluster
import paths
from control_socket import Status
from controller.unit import hold
from db_cluster import AppBag
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state.identity import DbState
from dbaccessor.status import Member
from dbaccessor.support import natural_order
from dbaccessor.support.majority import quorum
from topology import Goal

# A node also has no leader during an election, which the removal of another unit may cause.
_ELECTION_SECONDS = 10.0


@dataclass(frozen=True)
class View:
    """What the leaving unit knows. `goal` is None if goal-state fails, and `node` if controllerd doesn't respond.

    `app` dates from the start of the hook, because a hook does not see later databag changes. `refusal` is the reason
    why the node's last attempt to leave failed. `held_on` is the unit's machine id if an operator keeps controllerd
    stopped.
    """

    unit: str
    goal: Goal | None
    app: AppBag
    node: Status | None
    refusal: str | None = None
    held_on: str | None = None

    @property
    def staying_units(self) -> dict[str, str]:
        """The units that stay by controller id, including those that the leader unit has not published."""
        published = {unit: i for i, unit in self.app.units.items()}
        units = self.goal.alive - {self.unit} if self.goal is not None else ()
        return {published.get(unit) or db_cluster.assigned_id(unit, self.app): unit for unit in units}

    @property
    def staying(self) -> frozenset[str]:
        return frozenset(self.staying_units)

    @property
    def members(self) -> Sequence[Member]:
        """The cluster's members. Empty if this node has no leader, because its list may then be outdated."""
        cluster = self.node.cluster if self.node is not None else None
        return cluster.members if cluster is not None and cluster.leader is not None else ()


def can_leave(view: View) -> bool:
    """Return whether the unit can safely be removed even if its node cannot leave the cluster."""
    if view.goal is None:
        return False
    if not view.staying or view.unit not in view.goal.named:
        return True
    if voters := [member for member in view.members if member.role == "voter"]:
        # An unresponsive voter doesn't count as a copy that is leaving, because the leader commits without it.
        responding = [member.controller_id for member in voters if member.answers]
        staying_voters = [member for member in voters if member.controller_id in view.staying]
        healthy = [member for member in staying_voters if member.answers and not member.problem]
        if healthy != staying_voters and _is_below_quorum(healthy, voters):
            return False
        return bool(healthy) and _is_below_quorum(set(responding) - view.staying, voters)
    db_state = DbState.parse(view.app.db_state)
    return db_state is not None and _is_below_quorum(set(db_state.voters) - view.staying, db_state.voters)


def has_successor(view: View) -> bool:
    """Return whether a staying unit is a responding member. Until then, leaving would only lose a copy of the data."""
    return any(member.answers and member.controller_id in view.staying for member in view.members)


def explain_wait(view: View, leaderless_seconds: float) -> Problem:
    """Return what a unit that must not be removed yet is waiting for."""
    if view.goal is None:
        return Code.LAST_COPY_NO_GOAL()
    if view.held_on is not None:
        return Code.LAST_COPY_HELD(machine=view.held_on, file=paths.STATE_DIR / hold.FILE_NAME)
    if view.node is None:
        return Code.LAST_COPY_NOT_RESPONDING()
    if not view.members:
        return Code.LAST_COPY_ELECTION() if leaderless_seconds < _ELECTION_SECONDS else Code.LAST_COPY_NO_LEADER()
    if has_successor(view):
        return Code.LAST_COPY_LEAVING(detail=view.refusal)
    units = natural_order.sort(view.goal.alive - {view.unit})
    # A longer list would push the remedy out of `juju status`.
    return Code.LAST_COPY_NO_SUCCESSOR(names=len(units) <= 2 and ", ".join(units))


def _is_below_quorum(subset: Collection[object], voters: Collection[object]) -> bool:
    return bool(voters) and len(subset) < quorum(len(voters))
