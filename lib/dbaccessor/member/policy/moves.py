"""Decides when a node follows a member to a new address, and when a second process of a member must not run. Pure.

A member that has moved is indistinguishable from a copy of its disk whose original is running behind a partition. If
both voted, two majorities could have no process in common. See docs/explanation/membership.md for the full rule.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from dbaccessor.support import natural_order

# A cluster has three voters, or briefly four, so any quorum that this node cannot see has at least two.
_MIN_QUORUM: Final = 2


@dataclass(frozen=True)
class Evidence:
    """What this node knows about the other members, by id.

    - `voters`: the other voters
    - `witnesses`: the members that respond, at their old or a new address, and report which peers they can reach
    - `ended`: the silent members that announced a stop, or whose address refuses connections or belongs to another
      member
    - `reached_by`: for each member, the witnesses that are in contact with a process other than the one at its new
      address
    """

    voters: Collection[str] = ()
    witnesses: Collection[str] = ()
    ended: Collection[str] = ()
    reached_by: Mapping[str, Collection[str]] = field(default_factory=dict)


def reason_not_to_follow(member: str, evidence: Evidence, *, is_long_silent: bool) -> str | None:
    """Return why this node must not follow `member` to the address where it now responds, or None if it may."""
    if witness_ids := evidence.reached_by.get(member):
        return f"member {_format_ids(witness_ids)} is still in contact with another process running as member {member}"
    if member not in evidence.ended and not is_long_silent:
        return "its old address has not been silent for long enough"
    unseen_ids = {
        i for i in evidence.voters if i not in evidence.ended and (i == member or i not in evidence.witnesses)
    }
    if len(unseen_ids) >= _MIN_QUORUM:
        return f"member {_format_ids(unseen_ids)} may still form a quorum at their old addresses"
    return None


def _format_ids(controller_ids: Collection[str]) -> str:
    return ", ".join(natural_order.sort(controller_ids))
