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
    """Return whether a majority of the voters is in `answering`, a collection of Dqlite ids. False without members."""
    voters = _voters(members)
    return len(voters & set(answering)) >= quorum(len(voters))


def may_lose(members: Collection[Member], answering: Collection[int]) -> int:
    """Return how many of the answering voters may fail while the others are still a majority of all voters."""
    voters = _voters(members)
    return max(0, len(voters & set(answering)) - quorum(len(voters)))


def targets(answering_members: int) -> Targets:
    """Return how many voters, stand-bys and spares a cluster of this size should have."""
    voters = min(VOTERS, answering_members)
    standbys = min(STANDBYS, answering_members - voters)
    return Targets(voters, standbys, answering_members - voters - standbys)


def off_target(members: Collection[Member]) -> str | None:
    """Describe how the roles differ from `targets`, or return None if they match. Assumes that all members respond."""
    roles = [m.role for m in members]
    actual = Targets(*map(roles.count, Role))
    expected = targets(len(roles))
    return None if actual == expected else f"the cluster has {actual}, but should have {expected}"


def critical_domains(members: Collection[Member], domains: Mapping[int, str]) -> list[str]:
    """Return the failure domains whose loss would break the quorum. `domains` is keyed by Dqlite id, "" if unknown."""
    voters = _voters(members)
    voter_domains = sorted({domains.get(i, "") for i in voters} - {""})
    return [
        domain for domain in voter_domains if not has_quorum(members, {i for i in voters if domains.get(i) != domain})
    ]


def _voters(members: Collection[Member]) -> set[int]:
    return {m.dqlite_id for m in members if m.role is Role.VOTER}
