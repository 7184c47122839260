"""Computes how many voters can still fail, and how many members should have each role. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.support.majority import quorum as quorum

VOTERS = 3
STANDBYS = 3


class Targets(NamedTuple):
    """A number of members for each role."""

    voters: int
    standbys: int
    spares: int

    def __str__(self) -> str:
        voters, standbys, spares = (f"{n} {role}{'s' * (n != 1)}" for n, role in zip(self, Role, strict=True))
        return f"{voters}, {standbys} and {spares}"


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


def off_target(members: Collection[Member]) -> str | None:
    """Return a sentence that says how the roles differ from `targets`, or None. Assumes that all members answer."""
    found = [m.role for m in members]
    have = Targets(*map(found.count, Role))
    want = targets(len(found))
    return None if have == want else f"the cluster has {have}, but should have {want}"


def critical_domains(members: Collection[Member], domains: Mapping[int, str]) -> list[str]:
    """Return the failure domains without which the voters have no quorum. `domains` is by Dqlite id, "" if unknown."""
    voters = _voters(members)
    known = sorted({domains.get(i, "") for i in voters} - {""})
    return [lost for lost in known if not has_quorum(members, {i for i in voters if domains.get(i) != lost})]


def _voters(members: Collection[Member]) -> set[int]:
    return {m.dqlite_id for m in members if m.role is Role.VOTER}
