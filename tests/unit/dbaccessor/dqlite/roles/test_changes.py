"""`next_change`: examples, and invariants that hold for every small cluster."""

from __future__ import annotations

import dataclasses

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.dqlite.roles import changes
from dbaccessor.dqlite.roles.changes import Assign, Health, MemberHealth, Transfer, Wait

ROLES = {"v": Role.VOTER, "b": Role.STANDBY, "s": Role.SPARE}
# dead, ailing or retiring, and catching up
STATES = {"!": (Health.FAILED, False), "-": (Health.FAILED, True), "?": (Health.UNSURE, True)}


def cluster_of(text):
    """Parse "v:a b!:c": a voter in domain a, and a dead stand-by in domain c. The first member leads."""
    cluster = []
    for number, word in enumerate(text.split()):
        state, _, domain = word.partition(":")
        member = Member(number, f"controller-{number}-{number}", ROLES[state[0]])
        cluster.append(MemberHealth(member, *STATES.get(state[1:], (Health.HEALTHY, True)), domain))
    return cluster


def assigned(cluster, change):
    member = Member(change.member.dqlite_id, change.member.name, change.role)
    return [dataclasses.replace(s, member=member) if s.member == change.member else s for s in cluster]


def steps(cluster):
    """Yield each change with the cluster after it. Every member stores a change immediately."""
    leader = 0
    for _ in range(40):
        change = changes.next_change(cluster, leader)
        if change is None:
            return
        if isinstance(change, Assign):
            cluster = assigned(cluster, change)
        elif isinstance(change, Transfer):
            leader = change.member.dqlite_id
        yield change, cluster
        if isinstance(change, Wait):
            return
    raise AssertionError("the changes do not end")


def voters_of(cluster):
    return [s for s in cluster if s.member.role is Role.VOTER]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("v s s", "1b 1v 2b 2v"),
        ("v s s s s s s", "1b 1v 2b 2v 3b 4b 5b"),
        ("v v v!", ""),
        ("v v v-", ""),
        ("v v s", "2b 2v"),
        ("v v v! b", "3v 2b"),
        ("v v v? b", ""),
        ("v v v! b?", "wait"),
        ("v v v! b? b", "4v 2b"),
        ("v v v! b! s", "4b 4v 2b"),
        ("v v v! v?", "wait"),
        ("v v- v- b b", "3v 2b 4v 1b"),
        ("v v! v! b b", ""),
        ("v- v v", "1leads"),
        ("v- v v!", ""),
        ("v- v v b", "1leads 3v 0b"),
        ("v- s", "1b 1v"),
        ("v v v b b b! s", "6b 5s"),
        ("v:a v:a v:a b:b b:c", "3v 2b 4v 1b"),
        ("v:a v:a v:b b:b", ""),
        ("v:a v:b v!:c b:a b:c", "4v 2b"),
        ("v:a v:a v:b b:a b:a b:b s:c", "6b 6v 1b 4s"),
        ("v v v:a b:b", ""),
    ],
)
def test_changes_for_typical_clusters(text, expected):
    letters = {role: letter for letter, role in ROLES.items()}

    def short(change):
        if isinstance(change, Wait):
            return "wait"
        return f"{change.member.dqlite_id}{letters[change.role] if isinstance(change, Assign) else 'leads'}"

    assert " ".join(short(change) for change, _ in steps(cluster_of(text))) == expected


def test_a_wait_names_the_member():
    assert changes.next_change(cluster_of("v v b?"), 0) == Wait("waiting for controller-2-2 to catch up")


def clusters(states, domains):
    zone = st.sampled_from(domains)
    leader = st.tuples(st.just("v"), st.sampled_from(["", "", "-"]), zone)
    others = st.lists(st.tuples(st.sampled_from("vvbs"), st.sampled_from(states), zone), max_size=8)
    return st.builds(lambda a, b: cluster_of(" ".join("{}{}:{}".format(*m) for m in (a, *b))), leader, others)


@settings(max_examples=300)
@given(clusters(["", "", "!", "-", "?"], ["", "a", "b", "c"]))
def test_changes_keep_the_quorum_and_promote_only_healthy_standbys(cluster):
    before = cluster
    for change, after in steps(cluster):
        voters = voters_of(after)
        assert sum(voter.replicates for voter in voters) >= quorum.quorum(len(voters))
        assert len(voters) >= min(len(voters_of(before)), quorum.VOTERS)
        if isinstance(change, Assign) and change.role is Role.VOTER:
            assert (before[change.member.dqlite_id].health, change.member.role) == (Health.HEALTHY, Role.STANDBY)
        before = after


@settings(max_examples=300)
@given(clusters(["", "", "", "!"], ["a", "b", "c", "d"]))
def test_voters_end_up_healthy_and_spread_over_failure_domains(cluster):
    voters, sound = voters_of(cluster), [s for s in cluster if s.health is Health.HEALTHY]
    if sum(voter.replicates for voter in voters) < quorum.quorum(len(voters)) or len(sound) < quorum.VOTERS:
        return

    voters = voters_of([cluster, *(after for _, after in steps(cluster))][-1])

    assert [voter.health for voter in voters] == [Health.HEALTHY] * quorum.VOTERS
    assert len({voter.domain for voter in voters}) == min(quorum.VOTERS, len({s.domain for s in sound}))
