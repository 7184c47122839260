"""Computes how many voters can still fail, and whether each member has the right role. Does no I/O.

Dqlite's leader manages the roles by itself. If enough members answer, there are three voters and three stand-bys. All
others are spares.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from dbaccessor import naturalorder
from dbaccessor.dqlite.wire import Member, Role

VOTERS = 3
STANDBYS = 3


class Targets(NamedTuple):
    voters: int
    standbys: int
    spares: int

    def __str__(self) -> str:
        voters, standbys, spares = (f"{n} {role}{'s' * (n != 1)}" for n, role in zip(self, Role, strict=True))
        return f"{voters}, {standbys} and {spares}"


def quorum(voters: int) -> int:
    return voters // 2 + 1


def has_quorum(members: Collection[Member], answering: Collection[int]) -> bool:
    """Return whether enough voters answer. `answering` holds Dqlite ids. Without any members there is no quorum."""
    voters = _voters(members)
    return len(voters & set(answering)) >= quorum(len(voters))


def may_lose(members: Collection[Member], answering: Collection[int]) -> int:
    """Return how many of the answering voters may fail while the others are still a majority of all voters."""
    voters = _voters(members)
    return max(0, len(voters & set(answering)) - quorum(len(voters)))


def targets(answering_members: int) -> Targets:
    voters = min(VOTERS, answering_members)
    standbys = min(STANDBYS, answering_members - voters)
    return Targets(voters, standbys, answering_members - voters - standbys)


def off_target(members: Collection[Member], answering: Collection[int]) -> str | None:
    """Return a sentence that says how the roles differ from `targets`. None if they match, or if there is no quorum.

    Dqlite normally corrects the roles within a second or two. If a difference lasts, Dqlite's role management is stuck
    until the leader changes.
    """
    if not has_quorum(members, answering):
        return None
    alive = set(answering)
    silent = [m.name for m in members if m.dqlite_id not in alive and m.role is not Role.SPARE]
    if silent:
        return f"{', '.join(naturalorder.sort(silent))} should be a spare while silent"
    found = [m.role for m in members if m.dqlite_id in alive]
    want = targets(len(found))
    have = Targets(*map(found.count, Role))
    return None if have == want else f"there are {have} that answer, and there should be {want}"


def _voters(members: Collection[Member]) -> set[int]:
    return {m.dqlite_id for m in members if m.role is Role.VOTER}
