"""Chooses the next role change from the members' roles, health and failure domains. No I/O.

The goal is three voters in different failure domains, and three stand-bys. Two rules hold for every change:

- A voter loses its vote only after its replacement has one. A three-member cluster therefore keeps three voters,
  whichever of them fail.
- Only a stand-by that has caught up becomes a voter.
"""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.protocol.wire import Member, Role


class Health(enum.Enum):
    """The leader's assessment of a member."""

    HEALTHY = enum.auto()  # It responds and, unless it is a spare, has caught up with the leader's log.
    UNSURE = enum.auto()  # It is catching up, or has only just failed. It keeps its role, but is not promoted.
    FAILED = enum.auto()  # It has failed for some time, or is about to stop. Another member should take its role.


@dataclass(frozen=True)
class MemberHealth:
    """One member as the leader sees it.

    `replicates` is true if it acknowledges new entries. `domain` is "" if unknown.
    """

    member: Member
    health: Health = Health.HEALTHY
    replicates: bool = True
    domain: str = ""


@dataclass(frozen=True)
class Assign:
    """Give `member` this role."""

    member: Member
    role: Role
    reason: str


@dataclass(frozen=True)
class Transfer:
    """Hand leadership over to `member`."""

    member: Member
    reason: str


@dataclass(frozen=True)
class Wait:
    """A change is due, but depends on a member whose health is UNSURE."""

    reason: str


type Change = Assign | Transfer | Wait


def next_change(cluster: Sequence[MemberHealth], leader_id: int) -> Change | None:
    """Return the one change to make now, or None if the roles are as good as these members allow."""
    voters = _with_role(cluster, Role.VOTER)
    if sum(voter.replicates for voter in voters) < quorum.quorum(len(voters)):
        return None  # The change would not be committed, and raft refuses all further changes until it is.
    changes = (
        _relieve_leader(voters, leader_id),
        _drop_surplus(voters, quorum.VOTERS, leader_id, Role.STANDBY),
        _fill_voters(cluster),
        _spread_voters(cluster),
        _fill_standbys(cluster),
        _drop_surplus(_with_role(cluster, Role.STANDBY), quorum.STANDBYS, leader_id, Role.SPARE),
    )
    pending = [change for change in changes if change is not None]
    return next((change for change in pending if not isinstance(change, Wait)), pending[0] if pending else None)


def _relieve_leader(voters: Sequence[MemberHealth], leader_id: int) -> Transfer | None:
    # The other voters must be a quorum, or the new leader would depend on the member that has failed.
    healthy = _with_health(voters, Health.HEALTHY)
    has_leader_failed = any(voter.member.dqlite_id == leader_id for voter in _with_health(voters, Health.FAILED))
    if has_leader_failed and len(healthy) >= quorum.quorum(len(voters)):
        return Transfer(healthy[0].member, "the leader has a fault or is leaving")
    return None


def _drop_surplus(
    holders: Sequence[MemberHealth], target_count: int, leader_id: int, lower_role: Role
) -> Assign | Wait | None:
    """Demote one of `holders` if they exceed `target_count`. Prefer a failed one, then one in the fullest domain."""
    if len(holders) <= target_count:
        return None
    if unsure := _with_health(holders, Health.UNSURE):
        return _wait_for_catch_up(
            unsure
        )  # It may be the replacement, which cannot vote before it has stored its promotion.
    domains = Counter(holder.domain for holder in holders)
    failed = _with_health(holders, Health.FAILED)
    candidates = [s for s in failed or holders if s.member.dqlite_id != leader_id]
    if not candidates:
        return None
    candidate = max(reversed(candidates), key=lambda s: (not s.replicates, domains[s.domain]))
    return Assign(candidate.member, lower_role, "it has been replaced")


def _fill_voters(cluster: Sequence[MemberHealth]) -> Assign | Wait | None:
    voters = _with_role(cluster, Role.VOTER)
    standbys = _with_role(cluster, Role.STANDBY)
    staying = [voter for voter in voters if voter.health is not Health.FAILED]
    if len(staying) >= quorum.VOTERS or len(voters) > quorum.VOTERS:
        return None
    if ready := _with_health(standbys, Health.HEALTHY):
        domains = Counter(voter.domain for voter in staying)
        candidate = min(ready, key=lambda s: domains[s.domain])
        return Assign(candidate.member, Role.VOTER, f"only {len(staying)} of {quorum.VOTERS} voters are healthy")
    unsure = _with_health(standbys, Health.UNSURE)
    return _wait_for_catch_up(unsure) if unsure else None


def _spread_voters(cluster: Sequence[MemberHealth]) -> Assign | None:
    """If two voters share a domain, promote a member of a domain without a voter. `_drop_surplus` does the rest."""
    voters = _with_role(cluster, Role.VOTER)
    domains = {voter.domain for voter in voters}
    is_settled = len(voters) == len(_with_health(voters, Health.HEALTHY)) == quorum.VOTERS
    if not is_settled or "" in domains or len(domains) == len(voters):
        return None
    in_other_domains = [s for s in cluster if s.health is not Health.FAILED and s.domain not in {"", *domains}]
    # While a stand-by in such a domain is catching up, no spare is promoted in addition.
    ready = _with_health(_with_role(in_other_domains, Role.STANDBY) or in_other_domains, Health.HEALTHY)
    if not ready:
        return None
    member = ready[0].member
    role = Role.VOTER if member.role is Role.STANDBY else Role.STANDBY
    return Assign(member, role, f"there is no voter in failure domain {ready[0].domain}")


def _fill_standbys(cluster: Sequence[MemberHealth]) -> Assign | None:
    staying = [s for s in cluster if s.member.role is not Role.SPARE and s.health is not Health.FAILED]
    spares = _with_health(_with_role(cluster, Role.SPARE), Health.HEALTHY)
    if not spares or len(_with_role(staying, Role.STANDBY)) >= quorum.STANDBYS:
        return None
    domains = Counter(s.domain for s in staying)
    return Assign(min(spares, key=lambda s: domains[s.domain]).member, Role.STANDBY, "it needs a copy of the data")


def _wait_for_catch_up(unsure: Sequence[MemberHealth]) -> Wait:
    return Wait(f"waiting for {', '.join(s.member.name for s in unsure)} to catch up")


def _with_role(cluster: Sequence[MemberHealth], role: Role) -> list[MemberHealth]:
    return [s for s in cluster if s.member.role is role]


def _with_health(cluster: Sequence[MemberHealth], health: Health) -> list[MemberHealth]:
    return [s for s in cluster if s.health is health]
