"""`ClusterView`: whose response determines the leader and the members, and which members are unhealthy."""

from __future__ import annotations

import msgspec

from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.network.handshake import Answer
from dbaccessor.support import compatible_versions
from message_facts import has_facts
from samples.situations import ME

NAMES = [f"controller-{n}-{100 + n}" for n in range(4)]
MEMBERS = tuple(MemberFact(100 + n, name, "voter" if n else "spare") for n, name in enumerate(NAMES))


def answer(n: int, leader: int, members: tuple[MemberFact, ...] = MEMBERS) -> Answer:
    """Return controller `n`'s response while it follows controller `leader`, or is the leader itself."""
    said = Answer(
        accepted=True,
        controller_id=str(n),
        cluster_uuid=ME.cluster_uuid,
        epoch=ME.epoch,
        running=True,
        version=compatible_versions.OLDEST,
    )
    return msgspec.structs.replace(
        said, dqlite_id=100 + n, name=NAMES[n], leader=NAMES[leader], leading=n == leader, members=members
    )


def test_member_that_claims_to_lead_alone_is_ailing_and_ignored():
    """Its machine was restored to a time at which it was the only member."""
    astray = answer(1, leader=1, members=MEMBERS[1:2])

    answers = {"1": astray, "2": answer(2, leader=2), "3": answer(3, leader=2)}
    for probe in (Probe(NAMES[2], MEMBERS), Probe("", ())):  # A voter, and a spare.
        cluster_view = ClusterView(ME, probe, answers)
        assert [m.name for m in cluster_view.members] == NAMES
        assert cluster_view.leader == NAMES[2]
        assert list(cluster_view.member_problems) == [101]
        assert "is not following the leader" in cluster_view.member_problems[101].text


def test_voter_whose_raft_has_stopped_is_ailing():
    stopped = msgspec.structs.replace(answer(1, leader=2), leader="")

    cluster_view = ClusterView(ME, Probe(NAMES[2], MEMBERS), {"1": stopped, "2": answer(2, leader=2)})

    assert list(cluster_view.member_problems) == [101]


def test_members_that_follow_one_leader_are_not_ailing():
    cluster_view = ClusterView(ME, Probe(NAMES[2], MEMBERS), {"1": answer(1, leader=2), "2": answer(2, leader=2)})

    assert cluster_view.leader == NAMES[2]
    assert cluster_view.member_problems == {}


def test_answer_from_before_a_leader_change_is_not_ailing():
    probe, answers = Probe(NAMES[2], MEMBERS), {"1": answer(1, leader=1), "2": answer(2, leader=1)}

    assert ClusterView(ME, probe, answers, outdated=frozenset("12")).member_problems == {}
    assert list(ClusterView(ME, probe, answers, outdated=frozenset("2")).member_problems) == [101]


def test_an_unsettled_member_is_not_relied_on_but_needs_no_restart():
    answers = {"1": msgspec.structs.replace(answer(1, leader=2), leader=""), "2": answer(2, leader=2)}

    cluster_view = ClusterView(ME, Probe(NAMES[2], MEMBERS), answers, unsettled=frozenset("12"))

    assert cluster_view.member_problems.keys() == {101}
    assert has_facts(cluster_view.member_problems[101].text, "not heard", "leader")


def test_member_whose_restore_was_withdrawn_is_reported_as_running():
    withdrawn = Answer(accepted=True, controller_id="1", cluster_uuid=ME.cluster_uuid, holds_data=True)

    cluster_view = ClusterView(ME, Probe(NAMES[2], MEMBERS), {"1": withdrawn, "2": answer(2, leader=2)})

    assert 101 not in cluster_view.alive
    assert has_facts(cluster_view.member_problems[101].text, "running", "not using", "data")


def test_no_node_counts_as_alive_for_a_controller_without_an_identity():
    assert not ClusterView(answers={"1": Answer(accepted=True, running=True, dqlite_id=7)}).alive
