"""`decide`: every rule of the policy, its reason, and the actions that no combination of inputs may cause."""

from __future__ import annotations

import dataclasses
import itertools

import msgspec
import pytest

from dbaccessor.dqlite.raft.disklog import LastEntry
from dbaccessor.policy.actions import Bootstrap, Forget, Join, PutAside, Reconfigure, Serve, Start, Supersede, Wait
from dbaccessor.policy.decide import decide, restart_problem
from dbaccessor.policy.situation import Disk, Peer, Running, View
from situations import ALONE, E1, E1_OTHER, E2, GOOD, LONELY, ME, NAMES, UUID, blank, conf, member, silent

SURVIVOR = View(
    conf=ALONE, disk=GOOD, running=LONELY, peers=(silent("1"), silent("2")), members=NAMES, recorded_generation=3
)


def test_missing_configuration_waits_unless_the_node_already_runs():
    assert decide(View(conf=None)).topic == "bind-address"  # type: ignore[union-attr]
    assert isinstance(decide(View(conf=None, disk=GOOD, running=LONELY)), Serve)


def test_configuration_without_an_own_address_waits_with_a_remedy():
    action = decide(View(conf=conf(db_bind_addresses={"1": "10.0.0.11"})))
    assert isinstance(action, Wait)
    assert action.topic == "bind-address"
    assert "gives controller 0 no address" in action.reason
    assert "binding" in action.remedy


# Bootstrap


def test_bootstrap_controller_bootstraps_when_no_cluster_exists():
    action = decide(View(conf=conf(bootstrapped=False), peers=(blank("1"), silent("2"))))
    assert isinstance(action, Bootstrap)
    assert action.reason == f"the configuration names controller 0 to found cluster {UUID}"


@pytest.mark.parametrize(
    ("change", "topic"),
    [
        ({"bootstrapped": True}, "join"),
        ({"bootstrapped": False, "bootstrap_controller": "1"}, "join"),
        ({"bootstrapped": False, "bootstrap_controller": ""}, "cluster-uuid"),
        ({"bootstrapped": False, "cluster_uuid": ""}, "cluster-uuid"),
        ({"bootstrapped": True, "db_bind_addresses": {"0": "10.0.0.10"}}, "data"),
        ({"bootstrapped": False, "db_bind_addresses": {"1": "10.0.0.11"}}, "bind-address"),
    ],
)
def test_no_bootstrap_by_another_controller_or_once_bootstrapped(change, topic):
    action = decide(View(conf=conf(**change)))
    assert isinstance(action, Wait)
    assert action.topic == topic


def test_existing_cluster_is_joined_even_if_not_marked_bootstrapped():
    peers = (member("1", leader="controller-1-101"),)
    action = decide(View(conf=conf(bootstrapped=False), peers=peers))
    assert isinstance(action, Join)
    assert action.leader == "controller-1-101"


def test_bootstrap_waits_until_all_peers_were_asked():
    action = decide(View(conf=conf(bootstrapped=False), peers_asked=False))
    assert isinstance(action, Wait)
    assert action.topic == "peers"


def test_an_identity_or_data_forbids_a_bootstrap():
    c = conf(bootstrapped=False)
    lost = Disk(identity=ME)
    assert isinstance(decide(View(conf=c, disk=lost)), Wait)
    assert isinstance(decide(View(conf=c, disk=Disk(has_files=True))), PutAside)


@pytest.mark.parametrize("addresses", [{"0": "10.0.0.10"}, {"0": "10.0.0.10", "1": "10.0.0.11"}])
def test_former_holder_of_the_data_never_bootstraps_again(addresses):
    """The founder lost its data, "bootstrapped" is not published yet, and the others are down."""
    c = conf(bootstrapped=False, db_bind_addresses=addresses)
    action = decide(View(conf=c, disk=Disk(held=(UUID,)), peers=(silent("1"), silent("2"))))
    assert isinstance(action, Wait)
    assert "hactl recover" in action.remedy
    assert isinstance(decide(View(conf=c, disk=Disk(held=("another",)))), Bootstrap)


@pytest.mark.parametrize("addresses", [{"0": "10.0.0.10"}, {"0": "10.0.0.10", "1": "10.0.0.11"}])
def test_remedy_suggests_found_only_to_a_new_embedded_service(addresses):
    """Without `found=True` the configuration says that the cluster exists, as it does after a lost disk."""

    def remedy(application: str, *held: str) -> str:
        c = conf(application=application, db_bind_addresses=addresses)
        action = decide(View(conf=c, disk=Disk(held=held), peers=(silent("1"),)))
        assert isinstance(action, Wait)
        return action.remedy

    assert "delete controller.conf and start once with found=True" in remedy("")
    assert "found" not in remedy("", UUID), "it has held this cluster's data before"
    assert "found" not in remedy("ha"), "the charm's leader decides"


# Whose data


LEADER = member("1", name=NAMES[1], leader=NAMES[1])


@pytest.mark.parametrize(
    ("disk", "sentence"),
    [
        ({"identity": msgspec.structs.replace(ME, cluster_uuid="other")}, "data of cluster other"),
        ({"identity": msgspec.structs.replace(ME, superseded=E2)}, "was superseded by epoch 2"),
    ],
)
def test_data_of_another_cluster_or_an_old_epoch_is_put_aside_at_once(disk, sentence):
    action = decide(View(conf=conf(), disk=dataclasses.replace(GOOD, **disk)))
    assert isinstance(action, PutAside)
    assert sentence in action.reason


@pytest.mark.parametrize(
    ("disk", "kind", "sentence"),
    [
        ({"identity": msgspec.structs.replace(ME, controller_id="7")}, PutAside, "data of controller 7; this is"),
        ({"marked_id": 99}, PutAside, "belongs to Dqlite id 99"),
        ({"identity": None}, PutAside, "without an identity file"),
        ({"has_files": False, "marked_id": None}, Forget, "is gone"),
    ],
)
def test_needed_data_or_id_is_given_up_only_with_a_leader(disk, kind, sentence):
    leaderless = View(conf=conf(), disk=dataclasses.replace(GOOD, **disk), peers=(member("1"), silent("2")))

    waiting, giving_up = decide(leaderless), decide(dataclasses.replace(leaderless, peers=(LEADER, member("2"))))

    assert isinstance(waiting, Wait) and sentence in waiting.reason
    assert isinstance(giving_up, kind) and sentence in giving_up.reason
    assert giving_up.leader == NAMES[1]


def test_newer_epoch_of_a_peer_supersedes_running_or_not():
    for running in (None, LONELY, Running("voter", "controller-0-100", 0.0)):
        view = View(conf=ALONE, disk=GOOD, running=running, peers=(member("1", epoch=E2),))
        action = decide(view)
        assert isinstance(action, Supersede)
        assert action.epoch == E2
    told = Peer("1", answers=True, same_cluster=True, holds_data=True, epoch=E1, superseded=E2)
    assert isinstance(decide(View(conf=conf(), disk=GOOD, peers=(told,))), Supersede)


def test_newer_epoch_heard_from_a_caller_supersedes():
    action = decide(View(conf=conf(), disk=GOOD, running=Running("voter", NAMES[0]), heard_epoch=E2))
    assert isinstance(action, Supersede)
    assert action.epoch == E2


def test_superseded_identity_without_data_is_still_put_aside():
    half_done = Disk(identity=msgspec.structs.replace(ME, superseded=E2))
    assert isinstance(decide(View(conf=conf(), disk=half_done)), PutAside)


def test_epoch_of_another_cluster_is_ignored():
    foreign = Peer("1", answers=True, same_cluster=False, holds_data=False, epoch=E2)
    assert isinstance(decide(View(conf=conf(), disk=GOOD, peers=(foreign,))), Start)


# Stopped, joining, serving


def test_good_data_is_started_once_all_peers_were_asked():
    assert isinstance(decide(View(conf=conf(), disk=GOOD)), Start)
    assert decide(View(conf=conf(), disk=GOOD, peers_asked=False)).topic == "peers"  # type: ignore[union-attr]


def test_a_join_that_was_interrupted_is_resumed_running_or_not():
    joining = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, state="joining"))
    peers = (member("1", leader="controller-2-102"),)
    for running in (None, LONELY):
        action = decide(View(conf=conf(), disk=joining, running=running, peers=peers))
        assert isinstance(action, Join)
        assert action.leader == "controller-2-102"
        assert action.reason.startswith("resumes joining")


def test_a_join_goes_to_the_newest_epoch_only():
    peers = (member("1", leader="controller-1-101"), member("2", epoch=E2))
    action = decide(View(conf=conf(), peers=peers))
    assert isinstance(action, Wait)
    assert "no leader" in action.reason


@pytest.mark.parametrize("change", [{}, {"has_files": False, "marked_id": None}, {"copied": True}])
@pytest.mark.parametrize("peer", [silent("1"), member("1", leader="controller-1-101", epoch=E2)])
def test_node_that_left_does_not_join_again(change, peer):
    """Even if its data is gone, or its cluster has a newer epoch: it would join again against the operator's will."""
    left = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, state="left"), **change)
    assert decide(View(conf=conf(), disk=left, peers=(peer,))).topic == "left"  # type: ignore[union-attr]


def test_left_identity_of_another_controller_or_cluster_is_put_aside():
    for change in ({"controller_id": "7"}, {"cluster_uuid": "other"}):
        left = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, state="left", **change))
        assert isinstance(decide(View(conf=conf(), disk=left)), PutAside)


def test_member_with_a_leader_serves_regardless_of_configured_addresses():
    for c in (conf(), ALONE, conf(db_bind_addresses={"1": "10.0.0.11"})):
        view = View(conf=c, disk=GOOD, running=Running("voter", NAMES[1], 0.0), members=NAMES)
        assert isinstance(decide(view), Serve)


def test_a_running_node_is_not_stopped_by_a_configuration_of_another_cluster():
    view = View(conf=conf(cluster_uuid="other"), disk=GOOD, running=Running("voter", NAMES[0], 0.0))
    action = decide(view)
    assert isinstance(action, Wait)
    assert action.topic == "configuration"


def test_running_node_waits_on_the_configuration_of_another_controller():
    """The configuration names only controller 1, which is alive. To this node, controller 0, that is another member."""
    of_another = msgspec.structs.replace(ALONE, controller_id="1", db_bind_addresses={"1": "10.0.0.11"})
    action = decide(dataclasses.replace(SURVIVOR, conf=of_another, peers=(member("1"), silent("2"))))
    assert isinstance(action, Wait)
    assert action.topic == "configuration"
    assert action.reason == "the configuration is controller 1's, this node is controller 0's"


def test_damaged_data_is_put_aside_only_where_the_others_have_a_leader():
    damaged = dataclasses.replace(GOOD, damage="checksum mismatch")
    alone = decide(View(conf=conf(), disk=damaged, peers=(silent("1"), silent("2"))))
    assert isinstance(alone, Wait)
    assert "checksum mismatch" in alone.reason
    led = (member("1", leader=NAMES[2]), member("2", leader=NAMES[2]))
    action = decide(View(conf=conf(), disk=damaged, peers=led))
    assert isinstance(action, PutAside)
    assert action.leader == led[0].leader != "", "that leader has to prove it first"


def test_joining_node_starts_without_a_leader_to_offer_its_vote():
    joining = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, state="joining"))
    for peers in ((silent("1"), silent("2")), (member("1"), silent("2"))):
        assert isinstance(decide(View(conf=conf(), disk=joining, peers=peers)), Start)


def test_a_joiner_does_not_choose_between_two_epochs_of_one_number():
    peers = (member("1", leader=NAMES[1]), member("2", leader=NAMES[2], epoch=E1_OTHER))
    action = decide(View(conf=conf(), peers=peers))
    assert isinstance(action, Wait)
    assert action.topic == "epoch"


def test_a_rival_epoch_is_shown_while_serving():
    peers = (member("1", leader=NAMES[1], epoch=E1_OTHER),)
    action = decide(View(conf=conf(), disk=GOOD, running=Running("voter", NAMES[0]), peers=peers))
    assert isinstance(action, Serve)
    assert action.notice is not None
    assert "in rival epochs" in action.notice.reason


def test_removed_member_puts_data_aside_unless_it_has_departed():
    removed = Running("voter", "", 10.0, LastEntry(3, 50), removed_by=NAMES[1])
    peers = (member("1", leader=NAMES[1]),)
    assert isinstance(decide(View(conf=conf(), disk=GOOD, running=removed, peers=peers)), PutAside)
    gone = conf(db_bind_addresses={"1": "10.0.0.11"}, departed=("0",))
    assert decide(View(conf=gone, disk=GOOD, running=removed, peers=peers)).topic == "removed"  # type: ignore[union-attr]


def test_member_out_of_reach_joins_anew_only_with_a_leader():
    behind = dataclasses.replace(LONELY, leader=NAMES[1], silent_seconds=0.0, out_of_reach=True)
    view = View(conf(), disk=GOOD, running=behind, peers=(member("1", leader=NAMES[1]),))

    action = decide(view)

    assert isinstance(action, Join)
    assert (action.leader, action.anew) == (NAMES[1], True)
    assert isinstance(decide(dataclasses.replace(view, peers=(member("1"),))), Serve)


def test_a_peer_that_answers_nonsense_does_not_break_the_decision():
    odd = Peer("1", answers=True, same_cluster=True, holds_data=True, epoch=None, leader="x")
    for disk, run in ((Disk(), None), (GOOD, None), (GOOD, LONELY)):
        assert decide(View(conf=conf(), disk=disk, running=run, peers=(odd,), members=NAMES)).reason


# A later epoch that only the charm was told of

LATER = conf(db_epoch=2)


@pytest.mark.parametrize("state", ["member", "joining"])
@pytest.mark.parametrize("peers", [(silent("1"), silent("2")), (silent("1"), member("2"))])
def test_voters_of_an_ended_epoch_wait_without_a_leader(state, peers):
    """The founder of the later epoch is gone. Two voters of the earlier one would be a quorum on abandoned data."""
    disk = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, state=state))

    action = decide(View(conf=LATER, disk=disk, peers=peers))

    assert isinstance(action, Wait)
    assert action.topic == "epoch"
    assert action.reason == "epoch 2 was begun elsewhere, this node's data is of epoch 1"
    assert "hactl recover" in action.remedy
    assert isinstance(decide(View(conf=conf(db_epoch=1), disk=disk, peers=peers)), Start)


def test_ended_epoch_with_a_leader_serves_with_a_notice():
    led = (member("1", leader=NAMES[1]), silent("2"))
    assert isinstance(decide(View(conf=LATER, disk=GOOD, peers=led)), Start)

    action = decide(View(conf=LATER, disk=GOOD, running=Running("voter", NAMES[1]), peers=led))

    assert isinstance(action, Serve)
    assert action.notice is not None and "epoch 2 was begun elsewhere" in action.notice.reason


def test_stopped_node_named_as_leader_counts_as_no_leader():
    """The peers have not noticed the stop yet. They may have neither another leader nor this node's data."""
    led = (member("1", leader=NAMES[0]), silent("2"))

    assert isinstance(decide(View(conf=LATER, disk=GOOD, peers=led)), Wait)
    damaged = dataclasses.replace(GOOD, damage="checksum mismatch")
    assert isinstance(decide(View(conf=conf(), disk=damaged, peers=led)), Wait)


@pytest.mark.parametrize("others", [1, 2])
def test_restart_in_an_ended_epoch_needs_a_quorum_of_the_others(others):
    """Stopping one of two voters loses the quorum, and the node would not be started without a leader."""
    peers = tuple(member(i, leader=NAMES[1]) for i in ("1", "2")[:others])
    view = View(conf=LATER, disk=GOOD, running=Running("voter", NAMES[1]), peers=peers, members=NAMES[: others + 1])

    problem = restart_problem(view)

    assert ("the others may have no leader without this one's vote" in (problem or "")) is (others == 1)
    assert restart_problem(dataclasses.replace(view, conf=conf())) is None


def test_node_of_the_configured_or_a_newer_epoch_starts():
    for epoch in (E2, msgspec.structs.replace(E2, number=3)):
        disk = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, epoch=epoch))
        assert isinstance(decide(View(conf=LATER, disk=disk, peers=(silent("1"), silent("2")))), Start)


# Going on alone


def test_last_survivor_reconfigures_when_all_conditions_hold():
    action = decide(SURVIVOR)
    assert isinstance(action, Reconfigure)
    assert action.dropping == ("controller-1-101", "controller-2-102")
    assert "names only this controller" in action.reason


def test_survivor_reconfigures_when_fresh_units_replace_dead_ones():
    c = conf(db_bind_addresses={"0": "10.0.0.10", "3": "10.0.0.13", "4": "10.0.0.14"}, departed=("1", "2"))
    view = dataclasses.replace(SURVIVOR, conf=c, peers=(*SURVIVOR.peers, blank("3"), blank("4")))
    assert isinstance(decide(view), Reconfigure)


FRESH = conf(db_bind_addresses={"0": "10.0.0.10", "3": "10.0.0.13", "4": "10.0.0.14"}, departed=("1", "2"))
REPLACED = dataclasses.replace(SURVIVOR, conf=FRESH, peers=(*SURVIVOR.peers, blank("3"), blank("4")))
JOINING = member("3", running=True, empty=True)


def test_empty_joining_unit_does_not_block_reconfigure():
    """It has an identity, but no leader is left to add it. Without this rule both would wait for ever."""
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
    assert action.remedy == "choose the unit to go on with and use its action rebuild-cluster"


def test_a_long_election_is_no_lost_quorum():
    """After a partition, a member of a higher term can make several elections fail."""
    all_run = (member("1", running=True), member("2", running=True))
    long = dataclasses.replace(LONELY, silent_seconds=6.0)
    view = dataclasses.replace(SURVIVOR, conf=conf(), running=long, peers=all_run)

    assert decide(view) == Wait("leader", "no leader; an election may be under way")
    for change in ({"peers": (all_run[0], member("2"))}, {"running": LONELY}):
        lost = decide(dataclasses.replace(view, **change))
        assert isinstance(lost, Wait) and "no quorum" in lost.reason, change


def test_remedy_does_not_ask_to_revive_an_unstarted_controller():
    action = decide(dataclasses.replace(REPLACED, peers=(*SURVIVOR.peers, blank("4"))))
    assert isinstance(action, Wait)
    assert (action.reason, action.remedy) == ("no quorum until controller 3 has started", "")


def test_remedy_asks_to_revive_a_silent_unlisted_member():
    late = msgspec.structs.replace(FRESH, departed=("1",))
    action = decide(dataclasses.replace(REPLACED, conf=late, peers=(*SURVIVOR.peers, member("3"), member("4"))))
    assert isinstance(action, Wait)
    assert action.remedy == "revive controller 2, or remove the units that are gone for good"


def told(voters, term, index):
    """Return the survivor's configuration, with this as the newest state that any member reported to its charm."""
    return msgspec.structs.replace(ALONE, db_voters=voters, db_last_term=term, db_last_index=index)


def told_of(epoch, voters, term, index):
    """Like `told`, with the epoch of the report."""
    return msgspec.structs.replace(told(voters, term, index), db_epoch=epoch)


MISSING_WITNESS = {
    "this controller's node does not answer": (
        {"running": dataclasses.replace(LONELY, answers=False)},
        "this controller's node does not answer",
    ),
    "there is no other member at all": ({"members": NAMES[:1]}, "the only member"),
    "another member is still named": ({"conf": conf()}, "no quorum"),
    "an unresolved member is still named": (
        {"conf": msgspec.structs.replace(ALONE, db_unresolved=("3",))},
        "no quorum",
    ),
    "the configuration is as old as the last join": ({"recorded_generation": 5}, "not newer than the last join"),
    "this controller has no address any more": ({"conf": conf(db_bind_addresses={})}, "no address"),
    "a member fell silent a moment ago": (
        {"peers": (silent("1"), silent("2", 1.0))},
        "not been silent for long enough",
    ),
    "a member was never asked": ({"peers": (silent("1"), silent("2", None))}, "could not be asked"),
    "a member is not even known by address": ({"peers": (silent("1"),)}, "could not be asked"),
    "a member answers with data": ({"peers": (silent("1"), member("2"))}, "still answers with data"),
    "a member follows a leader": (
        {"peers": (silent("1"), member("2", leader="controller-2-102"))},
        "controller 2 follows controller-2-102",
    ),
    "a member of the same epoch number has another tag": (
        {"peers": (silent("1"), member("2", epoch=E1_OTHER))},
        "in rival epochs",
    ),
    "this node is a spare": ({"running": dataclasses.replace(LONELY, role="spare")}, "is a spare"),
    "this node's role is unknown": ({"running": dataclasses.replace(LONELY, role="")}, "unknown role"),
    "the newest voters did not include it": (
        {"conf": msgspec.structs.replace(ALONE, db_voters=("1", "2"))},
        "newest known voters were 1, 2",
    ),
    "the newest voters did not include it, and its log has nothing newer": (
        {"conf": told(("1", "2"), 3, 50)},
        "newest known voters were 1, 2",
    ),
    "the end of its log is not known": (
        {"running": dataclasses.replace(LONELY, last=LastEntry())},
        "the end of this node's log is not known",
    ),
    "the end of the newest log is not known": ({"conf": told(("0", "1"), 0, 0)}, "the newest log is not known"),
    "its log is behind in the same term": ({"conf": told((), 3, 51)}, "log ends at index 50 of term 3"),
    "its log is longer, and of an older term": ({"conf": told((), 4, 40)}, "newest known one at index 40 of term 4"),
    "a deposed leader's log is longer than that of those who followed another": (
        {"conf": told(("1", "2"), 4, 40)},
        "newest known voters were 1, 2",
    ),
    "a later epoch was begun elsewhere, whose terms began anew": (
        {"conf": told_of(2, ("1",), 1, 600)},
        "epoch 2 was begun elsewhere, this node's data is of epoch 1",
    ),
    "a later epoch was begun elsewhere, whose log is shorter": (
        {"conf": told_of(2, ("0", "1", "2"), 1, 4)},
        "epoch 2 was begun elsewhere, this node's data is of epoch 1",
    ),
}


@pytest.mark.parametrize(
    "conf",
    [
        told(("1", "2"), 3, 49),  # It became a voter later, and no member was left to tell the charm.
        told(("1", "2"), 2, 400),
        told(("0", "1", "2"), 3, 50),
        told_of(1, ("1", "2"), 9, 900),  # Of the epoch before.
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


def test_irreversible_actions_need_all_their_conditions_in_every_combination():
    confs = (
        None,
        ALONE,
        conf(),
        conf(bootstrapped=False),
        conf(bootstrapped=False, db_bind_addresses={"0": "10.0.0.10"}),
    )
    disks = (Disk(), Disk(identity=ME), GOOD, dataclasses.replace(GOOD, copied=True), Disk(has_files=True))
    runs = (
        None,
        LONELY,
        Running("voter", "", 1.0, LastEntry(3, 50)),
        Running("spare", "", 10.0),
        Running("voter", NAMES[1], 0.0, LastEntry(3, 50)),
    )
    one = (
        silent("1"),
        silent("1", 1.0),
        silent("1", None),
        blank("1"),
        member("1"),
        LEADER,
        member("1", epoch=E2),
        member("1", empty=True),
    )
    two = (silent("2"), member("2"), blank("2"))
    seen: set[type] = set()
    for c, disk, run, first, second, asked, recorded in itertools.product(
        confs, disks, runs, one, two, (True, False), (3, 9)
    ):
        if run is not None and disk is not GOOD:
            continue
        view = View(
            conf=c,
            disk=disk,
            running=run,
            peers=(first, second),
            members=NAMES,
            recorded_generation=recorded,
            peers_asked=asked,
        )
        action = decide(view)
        seen.add(type(action))
        assert action.reason
        if isinstance(action, Bootstrap):
            assert c is not None and not c.bootstrapped and c.bootstrap_controller == "0" and c.own_address
            assert disk == Disk() and run is None and asked
            assert not any(p.answers and p.holds_data for p in view.peers)
        if isinstance(action, Reconfigure):
            assert c is not None and run is LONELY and recorded < c.generation
            without_data = {p.controller_id for p in view.peers if p.holds_data is False or p.empty}
            assert set(c.others) <= without_data
            assert all(
                p.controller_id in without_data or (p.silent_seconds or 0) >= view.hold_seconds for p in view.peers
            )
        if isinstance(action, Start | Join) and disk.identity is not None:
            assert disk is GOOD
    assert seen == {Wait, Serve, Bootstrap, Start, Join, PutAside, Forget, Supersede, Reconfigure}
