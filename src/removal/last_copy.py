"""Decides whether a unit that is being removed may stop its controllerd, or may hold the last copy of the data. Pure.

A unit may go in three cases:

- Its node has left the cluster. The remaining voters have committed that change, so they have all earlier writes too.
- No unit stays, as after `juju remove-application`.
- The voters of the leaving units are no quorum. Then each acknowledged write is also on a voter that stays. But a unit
  waits if a voter that stays is down, and the cluster would lose its quorum.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

import ops

import db_cluster
import paths
from control_socket import Status
from controller.unit import hold
from db_cluster import AppBag
from dbaccessor.state.identity import DbState
from dbaccessor.status import Member
from dbaccessor.support import natural_order
from dbaccessor.support.majority import quorum
from topology import Goal


@dataclass(frozen=True)
class View:
    """What the leaving unit knows. `goal` is None if Juju does not answer, and `node` if controllerd does not.

    `app` is from the beginning of the hook, because Juju shows a hook no later changes of a databag. `refusal` says
    why the node's last attempt to leave has failed. `held_on` is the id of the unit's machine if an operator keeps
    controllerd stopped.
    """

    unit: str
    goal: Goal | None
    app: AppBag
    node: Status | None
    refusal: str | None = None
    held_on: str | None = None

    @property
    def staying_units(self) -> dict[str, str]:
        """The units that stay, by controller id, including those that the leader unit has not published."""
        published = {unit: i for i, unit in self.app.units.items()}
        units = self.goal.alive - {self.unit} if self.goal is not None else ()
        return {published.get(unit) or db_cluster.assigned_id(unit, self.app): unit for unit in units}

    @property
    def staying(self) -> frozenset[str]:
        """The ids of the controllers whose units stay."""
        return frozenset(self.staying_units)

    @property
    def members(self) -> Sequence[Member]:
        """The cluster's members; none if this node has no leader, because its list may then be outdated."""
        cluster = self.node.cluster if self.node is not None else None
        return cluster.members if cluster is not None and cluster.leader is not None else ()


def may_go(view: View) -> bool:
    """Return whether the unit may go even if its node cannot leave the cluster."""
    if view.goal is None:
        return False
    if not view.staying or view.unit not in view.goal.named:
        return True
    if voters := [member for member in view.members if member.role == "voter"]:
        # A silent voter does not count as a copy that leaves: the leader commits without it.
        answering = [member.controller_id for member in voters if member.answers]
        stay = [member for member in voters if member.controller_id in view.staying]
        sound = [member for member in stay if member.answers and not member.problem]
        if sound != stay and _is_no_quorum(sound, voters):
            return False
        return bool(sound) and _is_no_quorum(set(answering) - view.staying, voters)
    newest = DbState.parse(view.app.db_state)
    return newest is not None and _is_no_quorum(set(newest.voters) - view.staying, newest.voters)


def has_successor(view: View) -> bool:
    """Return whether a unit that stays is a member and answers. Before that, leaving would only cost a copy."""
    return any(member.answers and member.controller_id in view.staying for member in view.members)


def holding(view: View) -> ops.StatusBase:
    """Return the status of a unit that must not go yet: what it waits for, and how to go on."""
    kind: type[ops.WaitingStatus | ops.BlockedStatus] = ops.BlockedStatus
    if view.goal is None:
        kind = ops.WaitingStatus
        reason = "Juju has not reported which units are staying"
    elif view.held_on is not None:
        start = f"juju exec --machine {view.held_on} -- sudo rm {paths.STATE_DIR / hold.FILE_NAME}"
        reason = f"controllerd was stopped on purpose; to start it: {start}"
    elif view.node is None:
        reason = "controllerd does not answer: see `journalctl -u ha-controller`"
    elif not view.members:
        reason = "the cluster has no leader: start the other units' machines"
    elif has_successor(view):
        kind = ops.WaitingStatus
        reason = f"this unit {view.refusal or 'is leaving the cluster'}"
    else:
        units = ", ".join(natural_order.sort(view.goal.alive - {view.unit}))
        kind = ops.WaitingStatus
        reason = f"waiting for {units} to join; if that fails, add another unit"
    give_up = f"to remove it anyway: juju remove-unit --force {view.unit}"
    return kind(f"may hold the last copy of the data: {reason}; {give_up}")


def _is_no_quorum(some: Collection[object], voters: Collection[object]) -> bool:
    return bool(voters) and len(some) < quorum(len(voters))
