"""Decides whether it is this unit's turn to restart its controllerd after a refresh of the charm. Pure.

Juju refreshes all units at about the same time. If all controllers restarted at that time, there would be no quorum and
no API until they are back, and a version that does not start would stop all of them. So the members restart one by one,
in the order of their controller ids. Each unit publishes in its databag which code its controllerd runs.

- It is a unit's turn when every member before it serves with the new code. If an earlier member has the new code but
  does not serve with it yet, the unit waits without a limit: it loses nothing, because it serves with the old code. An
  earlier member may report no new code, because its agent is down, its charm is older, or an operator keeps its
  controllerd stopped. For such a member, the unit waits only until the deadline.
- The operator can ask for a pause after the first unit, or after each (the option `pause-after-unit-refresh`). Then no
  other unit restarts until the operator runs the action `resume-refresh`, whichever units are down, and for how long.
- When its turn has come, the unit still waits until the cluster can do without its node. Three voters must answer
  (fewer if fewer members answer), and the voters on other units must be a quorum. This wait, too, ends at the deadline.
- A unit that is in no cluster does not wait.
- If controllerd has not answered or has had no leader for `UNWELL_SECONDS`, the unit restarts it without waiting for
  its turn, because a restart may help. If the operator has asked for pauses, only the first unit does that.

This does not exclude every conflict: after the deadline or without a quorum, two units may restart at the same moment.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from control_socket import Status
from db_cluster import UnitBag
from dbaccessor.status import Cluster
from dbaccessor.support import natural_order

# How long a unit postpones its restart. The time counts from the refresh. It stops during a `Pause` or an unlimited
# `Wait`, and then starts again from zero.
DEADLINE_SECONDS = 600.0
# A controllerd that has not answered or has had no leader for this long is restarted out of turn. An election, or the
# restart of another member, takes less time.
UNWELL_SECONDS = 10.0
# How long one hook waits for the restart to become possible. This must exceed UNWELL_SECONDS, because each hook
# counts those seconds from zero.
TIMEOUT_SECONDS = 15.0


@dataclass(frozen=True)
class View:
    """The input of `decide`. `unwell_seconds` is how long controllerd has not answered or has had no leader.

    `peers` are the other units, except leaving ones. `pause` is the option `pause-after-unit-refresh`. `resumes` is
    true during the action `resume-refresh`, and after it while a scheduled run delays the restart.
    """

    controller_id: str
    code: str
    due_seconds: float
    status: Status | None
    unwell_seconds: float = 0.0
    peers: Mapping[str, UnitBag] = field(default_factory=dict[str, UnitBag])
    pause: str = "none"
    resumes: bool = False

    @property
    def expired(self) -> bool:
        # A negative time means that the clock was changed. Then the time since the refresh is unknown: do not wait.
        return not 0 <= self.due_seconds < DEADLINE_SECONDS


@dataclass(frozen=True)
class Restart:
    reason: str


@dataclass(frozen=True)
class Wait:
    """This unit must not restart yet.

    - `soon`: this hook should poll, because the wait may end within seconds and depends on no other unit's hook
    - `unlimited`: the wait has no deadline
    """

    reason: str
    soon: bool = False
    unlimited: bool = False


@dataclass(frozen=True)
class Pause:
    """It is this unit's turn, but an operator must check the previous unit (`after`) and then permit the restart."""

    after: str


def decide(view: View) -> Restart | Wait | Pause:
    """Return whether this unit must restart its controllerd now, and why."""
    cluster = view.status.cluster if view.status is not None else None
    if view.status is not None and cluster is None:
        return Restart("this unit is not in a cluster")
    earlier = _units_before_pause(view)
    if cluster is None or cluster.leader is None:
        lacking = "no leader" if cluster is not None else "no response from controllerd"
        if view.unwell_seconds >= UNWELL_SECONDS and not earlier:
            return Restart(f"{lacking}, so a restart may help")
        return Wait(lacking, soon=True)
    if not any(member.here for member in cluster.members):
        return Restart("this unit is not a member of the cluster")
    if before := _before(view, cluster):
        return before
    if earlier:
        return Pause(next((unit for unit in earlier[::-1] if view.peers[unit].serves_with == view.code), earlier[-1]))
    if problem := cluster.restart_problem():
        return Restart(f"{problem}, but the deadline has passed") if view.expired else Wait(problem, soon=True)
    return Restart("it is this unit's turn")


def _units_before_pause(view: View) -> list[str]:
    """Return the units that restart before this one, in order; [] if pauses are off or the operator has resumed."""
    was_resumed = view.pause == "first" and any(bag.resumed == view.code for bag in view.peers.values())
    if view.pause == "none" or view.resumes or was_resumed:
        return []
    own = natural_order.key(view.controller_id)
    ranks = {unit: natural_order.key(bag.controller_id) for unit, bag in view.peers.items() if bag.controller_id}
    return sorted((unit for unit, rank in ranks.items() if rank < own), key=ranks.__getitem__)


def _before(view: View, cluster: Cluster) -> Wait | None:
    """Return a `Wait` if another unit must restart before this one, otherwise None."""
    members = {member.controller_id for member in cluster.members}
    ranked = sorted(
        (natural_order.key(bag.controller_id), unit) for unit, bag in view.peers.items() if bag.controller_id in members
    )
    for rank, unit in ranked:
        bag = view.peers[unit]
        if rank > natural_order.key(view.controller_id) or (bag.code == view.code == bag.serves_with):
            continue
        if bag.code == view.code:
            return Wait(f"{unit} must restart first", unlimited=True)
        if not view.expired:
            return Wait(f"{unit} must restart first (waiting up to {DEADLINE_SECONDS / 60:g} minutes)")
    return None
