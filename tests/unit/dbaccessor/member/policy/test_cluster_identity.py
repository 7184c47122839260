"""Clusters with the same name: which nodes belong together, and what a node does when it meets another cluster."""

import dataclasses

import msgspec
import pytest

from dbaccessor.member.policy import cluster_identity
from dbaccessor.member.policy.actions import Join, Serve, Start, Wait
from dbaccessor.member.policy.decide import decide
from dbaccessor.member.policy.situation import Running, View
from dbaccessor.state.identity import Epoch, new_epoch
from samples.situations import E1, GOOD, LAST, LONELY, ME, NAMED, NAMES, UUID, blank, conf, member, silent

OWN = conf(application="")
OURS = cluster_identity.of(OWN, ME, NAMES)
STRANGER = "controller-1-999"


def test_each_bootstrap_generates_an_id_that_later_epochs_keep():
    first, other, copy = new_epoch(1), new_epoch(1), new_epoch(5)
    later = new_epoch(2, first.cluster_id)

    assert later.cluster_id == first.cluster_id and later.tag != new_epoch(2, first.cluster_id).tag
    assert len({first.cluster_id, other.cluster_id, copy.cluster_id}) == 3
    assert not any(epoch.has_new_id for epoch in (first, later, copy))


def test_an_epoch_of_an_earlier_version_gives_its_tag_as_the_id():
    old = Epoch(4, "4050a178206879c5")

    assert (old.cluster_id, old.has_new_id) == (old.tag, True)


@pytest.mark.parametrize("epoch", [Epoch(1, "ffff"), Epoch(9, "ffff"), Epoch(9, "ffff-1234")])
def test_the_same_name_with_another_id_is_another_cluster(epoch):
    assert not OURS.includes(UUID, epoch, STRANGER)


def test_the_same_id_is_the_same_cluster_only_with_the_same_name():
    later = new_epoch(2, E1.cluster_id)

    assert OURS.includes(UUID, later, STRANGER)
    assert not OURS.includes("other", later, NAMES[1])


def test_a_raft_name_links_the_epochs_of_earlier_versions():
    old = Epoch(2, "ffff")

    assert OURS.includes(UUID, old, NAMES[1]), "it went on alone"
    assert OURS.includes(UUID, old, STRANGER, dropped=[ME.name]), "it was recovered or restored"


def test_the_copy_of_a_single_member_becomes_a_cluster_of_its_own():
    copy = dataclasses.replace(GOOD, copied=True, last=LAST)
    view = View(conf=conf(application="", db_bind_addresses={"0": "10.0.0.10"}), disk=copy, members=NAMES[:1])

    assert decide(view).new_id
    assert not OURS.includes(UUID, new_epoch(2), NAMES[1]), "although the copy has the raft name of its original"


def test_under_the_charm_the_name_is_enough():
    assert cluster_identity.of(NAMED, ME).includes(UUID, Epoch(2, "ffff"), STRANGER)


def test_only_a_node_that_bootstrapped_and_is_still_alone_may_be_stray():
    recovered = msgspec.structs.replace(ME, epoch=new_epoch(2, E1.cluster_id))

    assert cluster_identity.may_be_stray(OWN, ME, NAMES[:1])
    assert not cluster_identity.may_be_stray(OWN, ME, NAMES)
    assert not cluster_identity.may_be_stray(OWN, recovered, NAMES[:1])
    assert not cluster_identity.may_be_stray(NAMED, ME, NAMES[:1])


def stopped(members, foreign):
    return View(conf=OWN, disk=GOOD, peers=(silent("1"), silent("2")), members=members, foreign=frozenset(foreign))


@pytest.mark.parametrize(("members", "foreign"), [(NAMES[:1], "1"), (NAMES, "12")])
def test_node_without_peers_does_not_start_if_another_cluster_is_listed(members, foreign):
    action = decide(stopped(members, foreign))

    assert isinstance(action, Wait)
    assert "has the data of another cluster" in action.reason and "move its state directory" in action.remedy


def test_node_that_has_only_just_joined_starts_although_another_cluster_is_listed():
    assert isinstance(decide(stopped((), "1")), Start)


@pytest.mark.parametrize(("foreign", "reason"), [("1", "data of another cluster"), ("", "until controller 1 responds")])
def test_node_that_was_rolled_back_to_when_it_ran_alone_waits_although_a_member_responds(foreign, reason):
    peers = (silent("1"), member("2", name=NAMES[2]))

    action = decide(dataclasses.replace(stopped(NAMES[:1], foreign), peers=peers, unheard=frozenset("1")))

    assert isinstance(action, Wait) and reason in action.reason


def test_only_a_node_that_ran_alone_waits_for_the_members_that_are_new_to_it():
    alone, among_others = (dataclasses.replace(stopped(m, ""), unheard=frozenset("29")) for m in (NAMES[:1], NAMES[:2]))

    assert "until controller 2 responds" in decide(alone).reason
    assert isinstance(decide(among_others), Start)


def test_one_foreign_directory_stops_no_other_member():
    view = stopped(NAMES, "1")
    serving = decide(dataclasses.replace(view, running=Running("voter", NAMES[2])))

    assert isinstance(decide(view), Start)
    assert isinstance(serving, Serve) and "member 1 has the data of another cluster" in serving.notice.reason


def test_a_new_node_joins_only_the_cluster_of_most_listed_members():
    real = [member(i, leader=NAMES[1]) for i in "12"]
    stray = member("3", leader="controller-3-9", epoch=Epoch(7, "ffff-1"))
    four = msgspec.structs.replace(OWN, db_bind_addresses={**OWN.db_bind_addresses, "3": "10.0.0.13"})

    joins = decide(View(conf=four, peers=(*real, stray)))
    waits = decide(View(conf=four, peers=(real[0], blank("2"), stray)))

    assert isinstance(joins, Join) and joins.leader == NAMES[1]
    assert isinstance(waits, Wait) and "2 clusters with the same name" in waits.reason


@pytest.mark.parametrize(
    "view",
    [View(conf=OWN), View(conf=OWN, disk=GOOD, running=LONELY, members=NAMES)],
    ids=["new node", "node without a leader"],
)
def test_a_node_that_finds_no_leader_names_the_member_of_another_cluster(view):
    action = decide(dataclasses.replace(view, peers=(silent("1"), silent("2")), foreign=frozenset("1")))

    assert action == cluster_identity.foreign_data_wait("1")
