"""`decide`: the rules of the policy, their reasons, and the actions that no combination of inputs may cause."""

from __future__ import annotations

import dataclasses
import itertools

import msgspec
import pytest

from dbaccessor.conf import Changes
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.epoch import Epoch
from dbaccessor.member.policy.actions import (
    Bootstrap,
    Forget,
    Join,
    PutAside,
    Reconfigure,
    Serve,
    Start,
    Supersede,
    Wait,
)
from dbaccessor.member.policy.decide import decide, restart_problem
from dbaccessor.member.policy.situation import Disk, Peer, Running, View
from message_facts import has_facts
from samples.situations import (
    ALONE,
    E1,
    E1_OTHER,
    E2,
    GOOD,
    LONELY,
    ME,
    NAMES,
    SURVIVOR,
    UUID,
    blank,
    conf,
    member,
    silent,
)

STANDALONE = conf(application="", changes=Changes())


@pytest.mark.parametrize("disk", [Disk(), Disk(identity=ME)], ids=["no state directory", "no data directory"])
@pytest.mark.parametrize(("other", "is_lost"), [(blank("2"), True), (silent("2"), False), (member("2"), False)])
def test_data_is_lost_only_if_every_unit_reports_that_it_has_none(disk: Disk, other: Peer, is_lost: bool):
    action = decide(View(conf=conf(), disk=disk, peers=(blank("1"), other)))

    assert (action.topic == "lost-data") == is_lost


@pytest.mark.parametrize(("voters", "level"), [(("7", "8"), "waiting"), (("1", "7"), "blocked")])
def test_new_units_wait_for_the_charm_after_every_member_was_removed(voters, level):
    after_loss = conf(bootstrapped=True, bootstrap_controller="7", departed=("7", "8"), db_voters=voters)

    action = decide(View(conf=after_loss, peers=(blank("1"), blank("2"))))

    assert action.problem.level == level
    assert ("remove the old ones" in action.remedy) == (level == "blocked")


def test_missing_configuration_waits_unless_the_node_already_runs():
    assert decide(View(conf=None)).topic == "bind-address"  # type: ignore[union-attr]
    assert isinstance(decide(View(conf=None, disk=GOOD, running=LONELY)), Serve)


def test_configuration_without_an_own_address_waits_with_a_remedy():
    action = decide(View(conf=conf(db_bind_addresses={"1": "10.0.0.11"})))
    assert isinstance(action, Wait)
    assert action.topic == "bind-address"
    assert "does not assign controller 0 an address" in action.reason
    assert "binding" in action.remedy


@pytest.mark.parametrize("stopping", ["1", "2"], ids=["the leader", "its follower"])
def test_new_standalone_member_does_not_join_through_a_stopping_member(stopping):
    leader = member("1", name=NAMES[1], leader=NAMES[1] if stopping == "1" else "")
    follower = member("2", name=NAMES[2], leader=NAMES[1])
    view = View(conf=STANDALONE, peers=(leader, follower))
    peers = tuple(dataclasses.replace(peer, retiring=peer.controller_id == stopping) for peer in view.peers)

    assert isinstance(decide(view), Join)
    assert isinstance(decide(dataclasses.replace(view, peers=peers)), Wait)
    assert isinstance(decide(View(conf=conf(), peers=peers)), Join), "the charm's last unit may wait for a successor"


@pytest.mark.parametrize("third", [member("2", empty=True), member("2"), silent("2")])
def test_starting_over_is_advised_only_if_all_members_respond_without_data(third):
    action = decide(View(conf=STANDALONE, peers=(member("1", empty=True), third)))

    assert ("move their state directories away" in action.remedy) == third.empty


# Bootstrap


def test_bootstrap_controller_bootstraps_when_no_cluster_exists():
    action = decide(View(conf=conf(bootstrapped=False), peers=(blank("1"), silent("2"))))
    assert isinstance(action, Bootstrap)
    assert has_facts(action.reason, "controller 0", "bootstrap", UUID)


@pytest.mark.parametrize(
    ("change", "topic"),
    [
        ({"bootstrapped": True}, "join"),
        ({"bootstrapped": False, "bootstrap_controller": "1"}, "join"),
        ({"bootstrapped": False, "bootstrap_controller": ""}, "cluster-uuid"),
        ({"bootstrapped": False, "cluster_uuid": ""}, "cluster-uuid"),
        ({"bootstrapped": True, "db_bind_addresses": {"0": "10.0.0.10"}}, "lost-data"),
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
    """The bootstrap controller lost its data, "bootstrapped" is not published yet, and the others are down."""
    c = conf(bootstrapped=False, db_bind_addresses=addresses)
    action = decide(View(conf=c, disk=Disk(past_cluster_uuids=(UUID,)), peers=(silent("1"), silent("2"))))
    assert isinstance(action, Wait)
    assert "hactl recover" in action.remedy
    assert isinstance(decide(View(conf=c, disk=Disk(past_cluster_uuids=("another",)))), Bootstrap)


@pytest.mark.parametrize("addresses", [{"0": "10.0.0.10"}, {"0": "10.0.0.10", "1": "10.0.0.11"}])
def test_remedy_suggests_found_only_to_a_new_embedded_service(addresses):
    """Without `found=True` the configuration says that the cluster exists, as it does after a lost disk."""

    def remedy(application: str, *held: str) -> str:
        c = conf(application=application, db_bind_addresses=addresses)
        action = decide(View(conf=c, disk=Disk(past_cluster_uuids=held), peers=(silent("1"),)))
        assert isinstance(action, Wait)
        return action.remedy

    assert has_facts(remedy(""), "delete", "controller.conf", "found=True")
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
def test_data_of_another_cluster_or_an_old_epoch_is_put_aside_immediately(disk, sentence):
    action = decide(View(conf=conf(), disk=dataclasses.replace(GOOD, **disk)))
    assert isinstance(action, PutAside)
    assert sentence in action.reason


@pytest.mark.parametrize(
    ("disk", "kind", "sentence"),
    [
        ({"identity": msgspec.structs.replace(ME, controller_id="7")}, PutAside, "data of controller 7; this is"),
        ({"marked_id": 99}, PutAside, "belongs to Dqlite id 99"),
        ({"identity": None}, PutAside, "without an identity file"),
        ({"has_files": False, "marked_id": None}, Forget, "is missing"),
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


def test_valid_data_is_started_once_all_peers_were_asked():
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
    assert has_facts(action.reason, "configuration", "controller 1", "node", "controller 0")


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


def test_joiner_does_not_choose_between_rival_epochs():
    peers = (member("1", leader=NAMES[1]), member("2", leader=NAMES[2], epoch=E1_OTHER))
    action = decide(View(conf=conf(), peers=peers))
    assert isinstance(action, Wait)
    assert action.topic == "epoch"


def test_a_stopped_cluster_does_not_overtake_a_restored_member_that_still_asks():
    epoch = Epoch(2, f"{GOOD.identity.epoch.cluster_id}-restored")
    restored = Peer("1", answers=True, holds_data=True, same_cluster=True, tentative_epoch=epoch)

    assert decide(View(conf=conf(), disk=GOOD, peers=(restored,))).topic == "restore"
    assert isinstance(decide(View(conf=conf(), disk=GOOD, peers=(restored, member("2", running=True)))), Start)


def test_a_split_lasts_until_the_rival_is_absent():
    def is_split(peer: Peer, application: str = "", foreign: str = "") -> bool:
        view = View(
            conf=conf(application=application),
            disk=GOOD,
            running=Running("voter", NAMES[0]),
            peers=(peer,),
            foreign=frozenset(foreign),
        )
        return decide(view).is_split

    rival = member("1", leader=NAMES[1], epoch=E1_OTHER)

    assert is_split(rival)
    assert is_split(Peer("1", silent_seconds=9, last_epoch=E1_OTHER))
    assert is_split(Peer("1", answers=True, leader=NAMES[1]), foreign="1")
    assert not is_split(Peer("1", silent_seconds=10, last_epoch=E1_OTHER))
    assert not is_split(rival, application="controller")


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


def test_member_too_far_behind_rejoins_only_with_a_leader():
    behind = dataclasses.replace(LONELY, leader=NAMES[1], silent_seconds=0.0, out_of_reach=True)
    view = View(conf(), disk=GOOD, running=behind, peers=(member("1", leader=NAMES[1]),))

    action = decide(view)

    assert isinstance(action, Join)
    assert (action.leader, action.anew) == (NAMES[1], True)
    assert isinstance(decide(dataclasses.replace(view, peers=(member("1"),))), Serve)


def test_nonsensical_peer_response_does_not_break_the_decision():
    odd = Peer("1", answers=True, same_cluster=True, holds_data=True, epoch=None, leader="x")
    for disk, run in ((Disk(), None), (GOOD, None), (GOOD, LONELY)):
        assert decide(View(conf=conf(), disk=disk, running=run, peers=(odd,), members=NAMES)).reason


# A later epoch that only the charm was told of

LATER = conf(db_epoch=2)


@pytest.mark.parametrize("state", ["member", "joining"])
@pytest.mark.parametrize("peers", [(silent("1"), silent("2")), (silent("1"), member("2"))])
def test_voters_of_an_ended_epoch_wait_without_a_leader(state, peers):
    """The member that started the later epoch is gone. Two voters of the earlier one would be a quorum on old data."""
    disk = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, state=state))

    action = decide(View(conf=LATER, disk=disk, peers=peers))

    assert isinstance(action, Wait)
    assert action.topic == "epoch"
    assert has_facts(action.reason, "epoch 2", "elsewhere", "epoch 1")
    assert "hactl recover" in action.remedy
    assert isinstance(decide(View(conf=conf(db_epoch=1), disk=disk, peers=peers)), Start)


def test_ended_epoch_with_a_leader_serves_with_a_notice():
    led = (member("1", leader=NAMES[1]), silent("2"))
    assert isinstance(decide(View(conf=LATER, disk=GOOD, peers=led)), Start)

    action = decide(View(conf=LATER, disk=GOOD, running=Running("voter", NAMES[1]), peers=led))

    assert isinstance(action, Serve)
    assert action.notice is not None and "epoch 2 was started elsewhere" in action.notice.reason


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

    assert has_facts(problem, "unable to elect a leader", "vote") is (others == 1)
    assert restart_problem(dataclasses.replace(view, conf=conf())) is None


def test_node_of_the_configured_or_a_newer_epoch_starts():
    for epoch in (E2, msgspec.structs.replace(E2, number=3)):
        disk = dataclasses.replace(GOOD, identity=msgspec.structs.replace(ME, epoch=epoch))
        assert isinstance(decide(View(conf=LATER, disk=disk, peers=(silent("1"), silent("2")))), Start)


# All inputs together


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
            assert c is not None and not c.bootstrapped and c.bootstrap_controller == "0" and c.local_address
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
