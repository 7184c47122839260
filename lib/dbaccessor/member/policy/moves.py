"""Decides when a node follows a member to a new address, and when a second process of a member must not run. Pure.

A member that has moved looks exactly like a copy of its disk whose original runs behind a partition. If both voted,
two majorities could have no process in common. docs/explanation/membership.md has the whole rule.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from dbaccessor.support import natural_order

# A cluster has three voters, and briefly four. So a quorum that this node does not see has at least two.
_MIN_QUORUM: Final = 2


@dataclass(frozen=True)
class Evidence:
    """What this node knows about the other members, by id.

    - `voters`: the other voters
    - `witnesses`: those that answer, at their old or a new address, and tell whom they reach
    - `ended`: the silent ones that have announced their stop, or whose address refuses or is another member's
    - `reached_by`: for each member, the witnesses that reach it in another process than the one at the new address
    """

    voters: Collection[str] = ()
    witnesses: Collection[str] = ()
    ended: Collection[str] = ()
    reached_by: Mapping[str, Collection[str]] = field(default_factory=dict)


def obstacle(member: str, evidence: Evidence, *, is_long_silent: bool) -> str | None:
    """Return why this node must not follow `member` to the address at which it answers now, None if it may."""
    if others := evidence.reached_by.get(member):
        return f"member {_list(others)} is still in contact with another process running as that member"
    if member not in evidence.ended and not is_long_silent:
        return "its old address has not been silent for long enough"
    unseen = {i for i in evidence.voters if i not in evidence.ended and (i == member or i not in evidence.witnesses)}
    if len(unseen) >= _MIN_QUORUM:
        return f"member {_list(unseen)} may still form a quorum at their old addresses"
    return None


def _list(controller_ids: Collection[str]) -> str:
    return ", ".join(natural_order.sort(controller_ids))
