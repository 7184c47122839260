"""Decides whether a leaving voter keeps its vote until new units can take over. The caller supplies the time.

Juju starts removing a unit immediately, but takes minutes to provision a new one. Without this wait, `add-unit`
followed by `remove-unit` would shrink the cluster in the meantime. All removed voters wait for all replacements, so
they need not agree on who leaves first.
"""

from __future__ import annotations

import time
from typing import Final

import ops

from dbaccessor.status import Member
from dbaccessor.support import natural_order
from removal.last_copy import View

DEADLINE_SECONDS: Final = 600.0
# A node that has had no leader for this long is not voting anyway. An election or a restart takes less time.
LEADERLESS_SECONDS: Final = 15.0
_VOTERS: Final = 3
# A stand-by lags by a few log entries while the cluster is busy. The leader waits for those before it removes a voter.
_MAX_LAG: Final = 1000


class Wait:
    """Tracks a removal hook's wait for replacements. `now` is monotonic, and `wall_time` is the same moment in UTC."""

    def __init__(self, now: float, wall_time: float) -> None:
        self._deadline = now + DEADLINE_SECONDS
        self._deadline_text = time.strftime("%H:%M", time.gmtime(wall_time + DEADLINE_SECONDS))
        self._leader_seen_at = now
        self._awaited: frozenset[str] | None = None
        self._failed: frozenset[str] | None = None

    def status(self, view: View, now: float) -> ops.StatusBase | None:
        """Return the unit's status if it must keep voting, or None if it need not."""
        if view.goal is not None and view.members:
            # Check this only once, because a replacement also looks unhealthy while it receives a large snapshot.
            self._failed = failed_members(view) if self._failed is None else self._failed
            self._awaited = awaited_units(view, self._failed)
            self._leader_seen_at = now
        elif self._awaited is None:
            self._awaited = frozenset(unit for i, unit in view.staying_units.items() if i not in view.app.addresses)
        is_voting = view.held_on is None and now - self._leader_seen_at < LEADERLESS_SECONDS
        is_forced = view.goal is not None and view.unit not in view.goal.named
        if not self._awaited or not is_voting or is_forced or now >= self._deadline:
            return None
        units = ", ".join(natural_order.sort(self._awaited))
        return ops.WaitingStatus(
            f"leaving: waiting for {units} to take over this unit's vote, until {self._deadline_text} UTC at the latest"
        )


def failed_members(view: View) -> frozenset[str]:
    """Return the published members that are down or unhealthy. They are not replacements."""
    unhealthy = {member.controller_id for member in view.members if member.problem or not member.answers}
    return frozenset(unhealthy & view.app.addresses.keys())


def successor(view: View) -> str | None:
    """Return the id of a healthy, staying voter if this node is the database leader, or else None."""
    if not any(member.here and member.leader for member in view.members):
        return None
    healthy = (member for member in view.members if member.role == "voter" and member.answers and not member.problem)
    return next((member.controller_id for member in healthy if member.controller_id in view.staying), None)


def awaited_units(view: View, failed: frozenset[str]) -> frozenset[str]:
    """Return the new units that this voter is waiting for. There are none once three staying units can vote."""
    if not any(member.here and member.role == "voter" for member in view.members):
        return frozenset()
    members = {member.controller_id: member for member in view.members}
    ready = {i for i in view.staying if i in members and _can_vote(members[i])}
    if len(ready) >= _VOTERS:
        return frozenset()
    return frozenset(unit for i, unit in view.staying_units.items() if i not in ready | failed)


def _can_vote(member: Member) -> bool:
    is_current = member.role == "voter" or (not member.problem and member.lag is not None and member.lag <= _MAX_LAG)
    return member.answers and is_current
