"""Decides whether it is this unit's turn to restart controllerd after a charm refresh. Pure.

Juju refreshes all units at about the same time. If all controllers restarted together, there would be no quorum and no
API until they were back, and a version that fails to start would take all of them down. The members therefore restart
one at a time, in controller id order. Each unit publishes in its databag which code its controllerd is running.

- A unit's turn comes when every earlier member is serving with the new code. If an earlier member has the new code but
  is not serving with it yet, the unit waits indefinitely, which is harmless because it keeps serving with the old code.
  An earlier member may not report the new code at all, because its agent is down, its charm is older, or an operator
  keeps its controllerd stopped. The unit waits for such a member only until the deadline.
- The operator can request a pause after the first unit or after every unit (the `pause-after-unit-refresh` option). No
  other unit then restarts until the operator runs the `resume-refresh` action, no matter which units are down or for
  how long.
- When its turn comes, the unit still waits until the cluster can spare its node. Three voters must be responding (fewer
  if fewer members are), and the voters on other units must form a quorum. This wait also ends at the deadline.
- A unit that is not in a cluster does not wait.
- If controllerd has been unresponsive or leaderless for `LEADERLESS_SECONDS`, the unit restarts it out of turn, because
  a restart may help. If the operator has requested pauses, only the first unit does this.

Conflicts are still possible: after the deadline or without a quorum, two units may restart at the same time.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from control_socket import Status
from db_cluster import UnitBag
from dbaccessor.status import Cluster
from dbaccessor.support import natural_order

# The longest that a unit postpones its restart, counted from the refresh. The timer stops during a `Pause` or an
# unlimited `Wait`, and then restarts from zero.
DEADLINE_SECONDS = 600.0
# A controllerd that has been unresponsive or leaderless for this long is restarted out of turn. An election or another
# member's restart takes less time.
LEADERLESS_SECONDS = 10.0
# How long one hook waits for the restart to become possible. This must exceed LEADERLESS_SECONDS, because each hook
# counts those seconds from zero.
TIMEOUT_SECONDS = 15.0


@dataclass(frozen=True)
class View:
    """The input to `decide`. `leaderless_seconds` is how long controllerd has been unresponsive or leaderless.

    `peers` are the other units, except leaving ones. `pause` is the `pause-after-unit-refresh` option. `resume` is
    true during the `resume-refresh` action, and afterwards while a scheduled run delays the restart.
    """

    controller_id: str
    code: str
    due_seconds: float
    status: Status | None
    leaderless_seconds: float = 0.0
    peers: Mapping[str, UnitBag] = field(default_factory=dict[str, UnitBag])
    pause: str = "none"
    resume: bool = False

    @property
    def expired(self) -> bool:
        # A negative value means that the clock was changed. The time since the refresh is then unknown, so don't wait.
        return not 0 <= self.due_seconds < DEADLINE_SECONDS


@dataclass(frozen=True)
class Restart:
    reason: str


@dataclass(frozen=True)
class Wait:
    """This unit must not restart yet.

    - `should_poll`: this hook should poll, because the wait may end within seconds and depends on no other unit's hook
    - `unlimited`: the wait has no deadline
    """

    reason: str
    should_poll: bool = False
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
        symptom = "no leader" if cluster is not None else "no response from controllerd"
        if view.leaderless_seconds >= LEADERLESS_SECONDS and not earlier:
            return Restart(f"{symptom}, so a restart may help")
        return Wait(symptom, should_poll=True)
    if not any(member.here for member in cluster.members):
        return Restart("this unit is not a member of the cluster")
    if wait := _check_earlier_units(view, cluster):
        return wait
    if earlier:
        return Pause(next((unit for unit in earlier[::-1] if view.peers[unit].serves_with == view.code), earlier[-1]))
    if problem := cluster.restart_problem():
        return Restart(f"{problem}, but the deadline has passed") if view.expired else Wait(problem, should_poll=True)
    return Restart("it is this unit's turn")


def _units_before_pause(view: View) -> list[str]:
    """Return the units that restart before this one, in order; [] if pauses are off or the operator has resumed."""
    was_resumed = view.pause == "first" and any(bag.resumed == view.code for bag in view.peers.values())
    if view.pause == "none" or view.resume or was_resumed:
        return []
    own_rank = natural_order.key(view.controller_id)
    ranks = {unit: natural_order.key(bag.controller_id) for unit, bag in view.peers.items() if bag.controller_id}
    return sorted((unit for unit, rank in ranks.items() if rank < own_rank), key=ranks.__getitem__)


def _check_earlier_units(view: View, cluster: Cluster) -> Wait | None:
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
