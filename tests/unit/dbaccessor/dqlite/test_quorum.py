"""Properties of the quorum, of `may_lose`, and of the targets for roles."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.dqlite.quorum import Targets
from message_facts import has_facts


def members_of(roles: list[Role]) -> list[Member]:
    return [Member(number, f"controller-{number}-{number}", role) for number, role in enumerate(roles, 1)]


roles = st.lists(st.sampled_from(Role), min_size=0, max_size=9)
states = roles.flatmap(
    lambda found: st.tuples(
        st.just(members_of(found)),
        st.sets(st.sampled_from(range(1, len(found) + 1)) if found else st.nothing()),
    )
)


@given(st.integers(min_value=1, max_value=99))
def test_two_quorums_always_overlap(voters: int):
    assert 2 * quorum.quorum(voters) > voters
    assert quorum.quorum(voters) <= voters


@given(states)
def test_may_lose_is_exactly_the_number_of_dispensable_voters(state: tuple[list[Member], set[int]]):
    members, answering = state
    if not quorum.has_quorum(members, answering):
        assert quorum.may_lose(members, answering) == 0
        return
    voters = [m.dqlite_id for m in members if m.role is Role.VOTER and m.dqlite_id in answering]
    margin = quorum.may_lose(members, answering)

    for lost in itertools.combinations(voters, margin):
        assert quorum.has_quorum(members, answering - set(lost))
    for lost in itertools.combinations(voters, margin + 1):
        assert not quorum.has_quorum(members, answering - set(lost))


@given(states, st.data())
def test_losing_a_non_voter_does_not_change_may_lose(state: tuple[list[Member], set[int]], data: st.DataObject):
    members, answering = state
    others = [m.dqlite_id for m in members if m.role is not Role.VOTER]
    if others:
        lost = data.draw(st.sampled_from(others))
        assert quorum.may_lose(members, answering - {lost}) == quorum.may_lose(members, answering)


def test_may_lose_for_common_cluster_sizes():
    def margin(voters: int, dead: int = 0) -> int:
        members = members_of([Role.VOTER] * voters)
        return quorum.may_lose(members, range(1, voters - dead + 1))

    assert [margin(n) for n in (1, 2, 3, 4, 5)] == [0, 0, 1, 1, 2]
    assert [margin(3, dead) for dead in (0, 1, 2, 3)] == [1, 0, 0, 0]
    assert quorum.may_lose([], []) == 0
    assert not quorum.has_quorum([], [])


@given(st.integers(min_value=0, max_value=50))
def test_targets_give_every_member_a_role(count: int):
    targets = quorum.targets(count)

    assert targets.voters + targets.standbys + targets.spares == count
    assert targets.voters <= quorum.VOTERS
    assert targets.standbys <= quorum.STANDBYS
    assert targets.standbys == 0 or targets.voters == quorum.VOTERS
    assert targets.spares == 0 or targets.standbys == quorum.STANDBYS


def test_targets_for_seven_are_three_voters_three_standbys_one_spare():
    assert quorum.targets(7) == Targets(voters=3, standbys=3, spares=1)


@given(st.integers(min_value=1, max_value=9))
def test_roles_at_their_target_are_not_off_target(count: int):
    targets = quorum.targets(count)
    found = [Role.VOTER] * targets.voters + [Role.STANDBY] * targets.standbys + [Role.SPARE] * targets.spares
    members = members_of(found)

    assert quorum.off_target(members) is None


def test_off_target_names_the_actual_and_the_target_roles():
    members = members_of([Role.VOTER, Role.SPARE, Role.SPARE, Role.SPARE])

    actual = ("1 voter", "0 stand-bys", "3 spares")
    target = ("3 voters", "1 stand-by", "0 spares")
    assert has_facts(quorum.off_target(members), *actual, "should", *target)


@pytest.mark.parametrize(
    ("domains", "critical"),
    [("abcc", []), ("aabc", ["a"]), ("aaab", ["a"]), ("a--a", []), ("aa--", ["a"]), ("----", [])],
)
def test_a_domain_is_critical_if_it_has_two_of_three_voters(domains: str, critical: list[str]):
    members = members_of([Role.VOTER, Role.VOTER, Role.VOTER, Role.STANDBY])

    assert quorum.critical_domains(members, {i: d.strip("-") for i, d in enumerate(domains, 1)}) == critical
