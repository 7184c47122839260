"""`decide`: when the last controller reconfigures the cluster with itself as the only member, and when it waits."""

from __future__ import annotations

import dataclasses

import msgspec
import pytest

from dbaccessor.conf import Changes
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.member.policy.actions import Reconfigure, Serve, Wait
from dbaccessor.member.policy.decide import decide
from dbaccessor.member.policy.situation import View
from dbaccessor.problems.catalogue import Code
from message_facts import has_facts
from samples.situations import ALONE, E1_OTHER, E2, GOOD, LAST, LONELY, ME, NAMES, SURVIVOR, blank, conf, member, silent


def test_last_survivor_reconfigures_when_all_conditions_hold():
    action = decide(SURVIVOR)
    assert isinstance(action, Reconfigure)
    assert action.dropping == ("controller-1-101", "controller-2-102")
    assert "lists only this controller" in action.reason


@pytest.mark.parametrize(("departed", "expected"), [((), Wait), (("1",), Wait), (("1", "2"), Reconfigure)])
def test_standalone_member_continues_alone_only_if_all_others_have_departed(departed, expected):
    listed = msgspec.structs.replace(SURVIVOR.conf, application="", changes=Changes(), departed=departed)

    assert isinstance(decide(dataclasses.replace(SURVIVOR, conf=listed)), expected)


def test_survivor_reconfigures_when_fresh_units_replace_dead_ones():
    c = conf(db_bind_addresses={"0": "10.0.0.10", "3": "10.0.0.13", "4": "10.0.0.14"}, departed=("1", "2"))
    view = dataclasses.replace(SURVIVOR, conf=c, peers=(*SURVIVOR.peers, blank("3"), blank("4")))
    assert isinstance(decide(view), Reconfigure)


FRESH = conf(db_bind_addresses={"0": "10.0.0.10", "3": "10.0.0.13", "4": "10.0.0.14"}, departed=("1", "2"))
REPLACED = dataclasses.replace(SURVIVOR, conf=FRESH, peers=(*SURVIVOR.peers, blank("3"), blank("4")))
JOINING = member("3", running=True, empty=True)


def test_empty_joining_unit_does_not_block_reconfigure():
    """It has an identity, but no leader is left to add it. Without this rule both would wait forever."""
    peers = (*SURVIVOR.peers, JOINING, blank("4"))
    added = (*NAMES, "controller-3-103")
    for view in (
        dataclasses.replace(REPLACED, peers=peers),
        # The survivor was the leader, and its own log holds the addition.
        dataclasses.replace(REPLACED, peers=peers, members=added),
        # The row that is written before it was committed as well.
        dataclasses.replace(REPLACED, peers=peers, members=added, recorded_generation=5, recorded_by=("3",)),
    ):
        action = decide(view)
        assert isinstance(action, Reconfigure), action.reason


@pytest.mark.parametrize(
    "change",
    [
        {"empty": False},
        {"empty": False, "last": LastEntry(3, 49)},
        {"leader": "controller-1-101"},
        {"same_cluster": False},
        {"epoch": E1_OTHER},
    ],
)
def test_fresh_unit_that_may_hold_data_blocks_reconfigure(change):
    peer = dataclasses.replace(JOINING, **change)
    action = decide(dataclasses.replace(REPLACED, peers=(*SURVIVOR.peers, peer, blank("4"))))
    assert isinstance(action, Wait)


def test_reconfigure_waits_for_a_configuration_that_names_the_last_joiner():
    for recorded_by in ((), ("5",), ("3", "5")):
        action = decide(dataclasses.replace(REPLACED, recorded_generation=5, recorded_by=recorded_by))
        assert isinstance(action, Wait) and "not newer than the last join" in action.reason
    assert isinstance(decide(dataclasses.replace(REPLACED, recorded_generation=6, recorded_by=("3",))), Wait)


def test_remedy_is_rebuild_cluster_if_all_named_controllers_hold_data():
    action = decide(dataclasses.replace(REPLACED, peers=(*SURVIVOR.peers, member("3"), member("4"))))
    assert isinstance(action, Wait)
    # Controllers 1 and 2 were removed: there is nothing left to revive.
    assert "rebuild-cluster" in action.remedy
    assert "revive" not in action.remedy


def test_long_election_is_not_a_lost_quorum():
    """After a partition, a member of a higher term can make several elections fail."""
    all_run = (member("1", running=True), member("2", running=True))
    long = dataclasses.replace(LONELY, silent_seconds=6.0)
    view = dataclasses.replace(SURVIVOR, conf=conf(), running=long, peers=all_run)

    action = decide(view)
    assert action == Wait("leader", Code.ELECTION())
    assert has_facts(action.reason, "no leader", "election")
    for change in ({"peers": (all_run[0], member("2"))}, {"running": LONELY}):
        lost = decide(dataclasses.replace(view, **change))
        assert isinstance(lost, Wait) and "no quorum" in lost.reason, change


@pytest.mark.parametrize("running", [True, False])
def test_rebuild_is_not_advised_right_after_the_peers_return(running: bool):
    returned = tuple(member(i, running=running, unchanged_seconds=2.0) for i in "12")

    action = decide(dataclasses.replace(SURVIVOR, conf=conf(), peers=returned))

    assert action == Wait("leader", Code.ELECTION())
    assert has_facts(action.reason, "election")


def test_remedy_does_not_ask_to_revive_an_unstarted_controller():
    action = decide(dataclasses.replace(REPLACED, peers=(*SURVIVOR.peers, blank("4"))))
    assert isinstance(action, Wait)
    assert (action.reason, action.remedy) == ("no quorum until controller 3 has started", "")


def test_remedy_asks_to_revive_a_silent_unlisted_member():
    late = msgspec.structs.replace(FRESH, departed=("1",))
    action = decide(dataclasses.replace(REPLACED, conf=late, peers=(*SURVIVOR.peers, member("3"), member("4"))))
    assert isinstance(action, Wait)
    assert has_facts(action.remedy, "revive controller 2", "remove")


def with_report(voters, term, index):
    """Return the survivor's configuration, with this as the newest state that any member reported to its charm."""
    return msgspec.structs.replace(ALONE, db_voters=voters, db_last_term=term, db_last_index=index)


def with_epoch_report(epoch, voters, term, index):
    """Like `with_report`, with the epoch of the report."""
    return msgspec.structs.replace(with_report(voters, term, index), db_epoch=epoch)


MISSING_WITNESS = {
    "this controller's node is not responding": (
        {"running": dataclasses.replace(LONELY, answers=False)},
        "this controller's node is not responding",
    ),
    "there is no other member at all": ({"members": NAMES[:1]}, "the only member"),
    "another member is still named": ({"conf": conf()}, "no quorum"),
    "an unresolved member is still named": (
        {"conf": msgspec.structs.replace(ALONE, db_unresolved=("3",))},
        "no quorum",
    ),
    "the configuration is as old as the last join": ({"recorded_generation": 5}, "not newer than the last join"),
    "this controller has no address any more": (
        {"conf": conf(db_bind_addresses={})},
        "does not assign this controller an address",
    ),
    "a member fell silent a moment ago": (
        {"peers": (silent("1"), silent("2", 1.0))},
        "not been silent for long enough",
    ),
    "a member was never asked": ({"peers": (silent("1"), silent("2", None))}, "could not be contacted"),
    "a member is not even known by address": ({"peers": (silent("1"),)}, "could not be contacted"),
    "a member answers with data": ({"peers": (silent("1"), member("2"))}, "still responding with this cluster's data"),
    "a member follows a leader": (
        {"peers": (silent("1"), member("2", leader="controller-2-102"))},
        "controller 2 is following controller-2-102",
    ),
    "a member of the same epoch number has another tag": (
        {"peers": (silent("1"), member("2", epoch=E1_OTHER))},
        "in rival epochs",
    ),
    "this node is a spare": ({"running": dataclasses.replace(LONELY, role="spare")}, "is a spare"),
    "this node's role is unknown": ({"running": dataclasses.replace(LONELY, role="")}, "unknown role"),
    "the newest voters did not include it": (
        {"conf": msgspec.structs.replace(ALONE, db_voters=("1", "2"))},
        "last known voters were 1, 2",
    ),
    "the newest voters did not include it, and its log has nothing newer": (
        {"conf": with_report(("1", "2"), 3, 50)},
        "last known voters were 1, 2",
    ),
    "the end of its log is not known": (
        {"running": dataclasses.replace(LONELY, last=LastEntry())},
        "the end of this node's log is unknown",
    ),
    "the end of the newest log is unknown": (
        {"conf": with_report(("0", "1"), 0, 0)},
        "the newest log is unknown",
    ),
    "its log is behind in the same term": ({"conf": with_report((), 3, 51)}, "log ends at index 50 of term 3"),
    "its log is longer, and of an older term": (
        {"conf": with_report((), 4, 40)},
        "newest known log ends at index 40 of term 4",
    ),
    "a deposed leader's log is longer than that of those who followed another": (
        {"conf": with_report(("1", "2"), 4, 40)},
        "last known voters were 1, 2",
    ),
    "a later epoch was begun elsewhere, whose terms began anew": (
        {"conf": with_epoch_report(2, ("1",), 1, 600)},
        "epoch 2 was started elsewhere, but this node's data is from epoch 1",
    ),
    "a later epoch was begun elsewhere, whose log is shorter": (
        {"conf": with_epoch_report(2, ("0", "1", "2"), 1, 4)},
        "epoch 2 was started elsewhere, but this node's data is from epoch 1",
    ),
}


@pytest.mark.parametrize(
    "conf",
    [
        with_report(("1", "2"), 3, 49),  # It became a voter later, and no member was left to tell the charm.
        with_report(("1", "2"), 2, 400),
        with_report(("0", "1", "2"), 3, 50),
        with_epoch_report(1, ("1", "2"), 9, 900),  # Of the epoch before.
    ],
)
def test_reported_older_log_does_not_block_reconfigure(conf):
    view = dataclasses.replace(SURVIVOR, conf=conf)
    if conf.db_epoch:
        view = dataclasses.replace(view, disk=dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, epoch=E2)))
    assert isinstance(decide(view), Reconfigure)


@pytest.mark.parametrize("missing", MISSING_WITNESS)
def test_each_missing_reconfigure_condition_waits_with_its_reason(missing):
    change, sentence = MISSING_WITNESS[missing]
    action = decide(dataclasses.replace(SURVIVOR, **change))
    assert isinstance(action, Wait), missing
    assert sentence in action.reason


UNAWARE = member("1", running=True, name=NAMES[1], votes=False, last=LastEntry(3, 49))
PAIR = View(
    conf=conf(db_bind_addresses={"0": "10.0.0.10", "1": "10.0.0.11"}),
    disk=GOOD,
    running=dataclasses.replace(LONELY, co_voter=NAMES[1]),
    peers=(UNAWARE,),
    members=NAMES[:2],
)


def test_reconfigure_drops_a_second_voter_unaware_of_its_vote():
    action = decide(PAIR)
    assert isinstance(action, Reconfigure)
    assert action.dropping == NAMES[1:2]


@pytest.mark.parametrize(
    "change",
    [
        {"votes": True},
        {"votes": None},
        {"last": LastEntry(3, 50)},
        {"last": LastEntry(4, 2)},
        {"last": LastEntry()},
        {"running": False},
        {"name": "controller-1-999"},
        {"epoch": E1_OTHER},
        {"leader": NAMES[2]},
        {"answers": False, "silent_seconds": 10.0},
    ],
)
def test_second_voter_that_may_vote_or_know_more_blocks_reconfigure(change):
    assert isinstance(decide(dataclasses.replace(PAIR, peers=(dataclasses.replace(UNAWARE, **change),))), Wait)


@pytest.mark.parametrize(
    ("third", "departed", "goes_on"),
    [
        (silent("2"), ("2",), True),
        (blank("2"), ("2",), True),
        (silent("2"), (), False),
        (silent("2", 1.0), ("2",), False),
        (silent("2", None), ("2",), False),
        (member("2", last=LastEntry(2, 9)), (), True),
        (member("2", last=LastEntry(3, 50)), (), False),
        (member("2"), (), False),
        (member("2", last=LastEntry(2, 9), epoch=E1_OTHER), (), False),
    ],
)
@pytest.mark.parametrize("other", [UNAWARE, blank("1")], ids=["unaware", "blank"])
def test_third_member_that_may_have_reconfigured_blocks_reconfigure(third, departed, goes_on, other):
    c = msgspec.structs.replace(conf(), departed=departed)
    view = dataclasses.replace(PAIR, conf=c, peers=(other, third), members=NAMES)
    assert isinstance(decide(view), Reconfigure) is goes_on


def test_silence_shorter_than_the_hold_is_an_election():
    view = dataclasses.replace(SURVIVOR, running=dataclasses.replace(LONELY, silent_seconds=1.0))
    assert isinstance(decide(view), Serve)


@pytest.mark.parametrize(("newest", "replaced"), [("0", "controllers 1, 2"), ("1", "controllers 0, 2")])
def test_members_that_run_on_replaced_data_are_named_with_the_remedy(newest: str, replaced: str):
    rejoined = tuple(name if str(n) == newest else f"controller-{n}-20{n}" for n, name in enumerate(NAMES))
    logs = {i: (LastEntry(9, 90), rejoined) if i == newest else (LAST, NAMES) for i in "012"}
    peers = tuple(member(i, running=True, name=NAMES[int(i)], last=logs[i][0], members=logs[i][1]) for i in "12")
    running = dataclasses.replace(LONELY, last=logs["0"][0])

    action = decide(dataclasses.replace(SURVIVOR, conf=conf(), running=running, peers=peers, last_members=logs["0"][1]))

    assert has_facts(action.reason, "no quorum", replaced, "new identity")
    assert has_facts(action.remedy, f"stop {replaced}", f"rebuild the cluster on controller {newest}")
