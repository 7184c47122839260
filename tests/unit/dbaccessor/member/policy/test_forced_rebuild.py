"""The rebuild-cluster action: every refusal and its message, and which refusals force overrides."""

from __future__ import annotations

import dataclasses
import itertools

import msgspec
import pytest

from dbaccessor.dqlite.raft.disk_log import NO_ENTRY, LastEntry
from dbaccessor.member.policy import forced_rebuild, single_member
from dbaccessor.member.policy.actions import Reconfigure
from dbaccessor.member.policy.situation import Disk, Peer, View
from dbaccessor.state.identity import Epoch
from message_facts import has_facts
from samples.situations import E1, E1_OTHER, E2, GOOD, LONELY, ME, NAMED, NAMES, silent

VOTERS = frozenset(NAMES)


def stuck(controller_id: str, term: int = 3, index: int = 50) -> Peer:
    """A member that is responding and running, and has no leader either."""
    return Peer(
        controller_id,
        answers=True,
        holds_data=True,
        same_cluster=True,
        epoch=E1,
        running=True,
        last=LastEntry(term, index),
    )


def stopped(controller_id: str, term: int = 3, index: int = 50) -> Peer:
    """A member whose controllerd responds but whose node is not running, for example because of a full disk."""
    return dataclasses.replace(stuck(controller_id, term, index), running=False)


LOST = View(
    conf=NAMED,
    disk=GOOD,
    running=LONELY,
    peers=(silent("1"), silent("2")),
    members=NAMES,
)
BOTH_OFF = dataclasses.replace(LOST, conf=msgspec.structs.replace(NAMED, departed=("1", "2")))

NEVER = {
    "no identity": ({"disk": Disk()}, "not a member of a cluster"),
    "still joining": (
        {"disk": dataclasses.replace(LOST.disk, identity=msgspec.structs.replace(ME, state="joining"))},
        "not a member of a cluster",
    ),
    "not running": ({"running": None}, "is not running"),
    "a leader here": ({"running": dataclasses.replace(LONELY, leader=NAMES[1])}, "the cluster has a quorum"),
    "an election": ({"running": dataclasses.replace(LONELY, silent_seconds=1.0)}, "try again after"),
    "a leader there": (
        {"peers": (dataclasses.replace(stuck("1"), leader=NAMES[2]), silent("2"))},
        "controller 1 is following controller-2-102",
    ),
    "another epoch": ({"peers": (dataclasses.replace(stuck("1"), epoch=E1_OTHER), silent("2"))}, "hactl recover"),
    "a newer epoch": ({"peers": (dataclasses.replace(stuck("1"), epoch=E2), silent("2"))}, "epoch 2 (cccc) exists"),
    "a newer epoch by hearsay": ({"heard_epoch": E2}, "epoch 2 (cccc) exists"),
    "a spare": ({"running": dataclasses.replace(LONELY, role="spare")}, "this node is a spare"),
    "an older log": ({"peers": (stuck("1", term=4, index=2), silent("2"))}, "controller 1 has a newer log"),
    "an unknown log": ({"peers": (stuck("1", term=0, index=0), silent("2"))}, "has not yet reported"),
    "a quorum": ({"peers": (stuck("1"), silent("2"))}, "2 of 3 voters are responding"),
    "a newer log at rest": (
        {"peers": (stopped("1", index=52), stopped("2", index=51))},
        "controller 1 has a newer log (index 52 of term 3; here index 50 of term 3), but its node is not running",
    ),
    "an unknown log at rest": ({"peers": (stopped("1"), stopped("2", 0, 0))}, "stop controllerd there"),
}


@pytest.mark.parametrize("case", NEVER)
@pytest.mark.parametrize("force", [False, True])
def test_rebuild_refusals_that_force_does_not_override(case: str, force: bool):
    change, sentence = NEVER[case]

    answer = forced_rebuild.plan(dataclasses.replace(LOST, **change), VOTERS, force=force)  # type: ignore[arg-type]

    assert isinstance(answer, str)
    assert sentence in answer


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("voters", [frozenset(), frozenset(NAMES[1:])])
def test_rebuild_is_refused_unless_the_own_log_names_a_voter(voters: frozenset[str], force: bool):
    """The own log is empty, or ends before this node was given its vote."""
    view = dataclasses.replace(LOST, running=dataclasses.replace(LONELY, last=NO_ENTRY))

    answer = forced_rebuild.plan(view, voters, force=force)

    assert has_facts(answer, "log", "not list it as a voter")


def test_rebuild_with_a_silent_majority_needs_force():
    answer = forced_rebuild.plan(LOST, VOTERS, force=False)

    assert isinstance(answer, str)
    assert has_facts(answer, "controllers 1, 2", "not responding", "quorum")
    forced = forced_rebuild.plan(LOST, VOTERS, force=True)
    assert forced == Reconfigure(NAMES[1:], forced.reason)
    assert has_facts(forced.reason, "rebuild-cluster", "forced")


def test_giving_up_a_later_epoch_needs_force_and_is_reported():
    view = dataclasses.replace(
        LOST, conf=msgspec.structs.replace(NAMED, db_epoch=2), peers=(silent("1"),), members=NAMES[:2]
    )
    voters = frozenset(NAMES[:2])

    answer = forced_rebuild.plan(view, voters, force=False)

    assert isinstance(answer, str)
    assert has_facts(answer, "epoch 2", "elsewhere", "epoch 1")
    assert "hactl recover" in answer and answer.endswith("repeat with force=true")
    forced = forced_rebuild.plan(view, voters, force=True)
    assert isinstance(forced, Reconfigure)
    assert has_facts(forced.gives_up, "epoch 2", "elsewhere", "epoch 1", "discarded")


@pytest.mark.parametrize("force", [False, True])
def test_refusal_names_the_running_node_among_equally_new_logs(force: bool):
    view = dataclasses.replace(LOST, peers=(stopped("1", index=60), stuck("3", index=60)))

    answer = forced_rebuild.plan(dataclasses.replace(view, members=(*NAMES, "controller-3-103")), VOTERS, force=force)

    assert isinstance(answer, str)
    assert answer.startswith("controller 3 has a newer log")


def test_stopped_members_without_newer_logs_need_no_force():
    answer = forced_rebuild.plan(
        dataclasses.replace(LOST, peers=(stopped("1"), stopped("2", 2, 99))), VOTERS, force=False
    )

    assert answer == Reconfigure(NAMES[1:], "rebuild-cluster requested by the operator")


def test_stopped_member_of_an_earlier_epoch_does_not_block_rebuild():
    earlier = dataclasses.replace(stopped("1", 0, 0), epoch=Epoch(0, "dddd"))
    view = dataclasses.replace(LOST, peers=(earlier, silent("2")))

    assert isinstance(forced_rebuild.plan(view, VOTERS, force=True), Reconfigure)


def test_departed_members_need_no_force():
    assert isinstance(forced_rebuild.plan(BOTH_OFF, VOTERS, force=False), Reconfigure)


def test_one_of_two_voters_needs_force_unless_the_other_departed():
    """The other voter may have led, and have removed this node's vote as the connection failed."""
    view = dataclasses.replace(LOST, peers=(silent("1"),), members=NAMES[:2])
    voters = frozenset(NAMES[:2])

    answer = forced_rebuild.plan(view, voters, force=False)

    assert isinstance(answer, str)
    assert has_facts(answer, "controller 1", "not responding", "alone")
    assert isinstance(forced_rebuild.plan(view, voters, force=True), Reconfigure)
    gone = msgspec.structs.replace(NAMED, departed=("1",))
    assert isinstance(forced_rebuild.plan(dataclasses.replace(view, conf=gone), voters, force=False), Reconfigure)


def test_answering_standby_is_dropped_by_a_forced_rebuild():
    view = dataclasses.replace(LOST, peers=(silent("1"), silent("2"), stuck("3", term=3, index=40)))

    answer = forced_rebuild.plan(dataclasses.replace(view, members=(*NAMES, "controller-3-103")), VOTERS, force=True)

    assert isinstance(answer, Reconfigure)
    assert answer.dropping == (*NAMES[1:], "controller-3-103")


def test_spare_with_an_empty_log_does_not_block_rebuild():
    spare = dataclasses.replace(stuck("3", term=0, index=0), empty=True)
    view = dataclasses.replace(LOST, peers=(silent("1"), silent("2"), spare), members=(*NAMES, "controller-3-103"))

    answer = forced_rebuild.plan(view, VOTERS, force=True)

    assert isinstance(answer, Reconfigure), answer


def test_rebuild_never_overrides_a_leader_or_a_newer_log():
    peers = [
        (
            silent(i),
            stuck(i),
            stuck(i, 4, 1),
            stuck(i, 2, 99),
            stopped(i),
            stopped(i, 3, 51),
            stopped(i, 0, 0),
            dataclasses.replace(stuck(i), leader=NAMES[2]),
        )
        for i in ("1", "2")
    ]
    runs = (LONELY, dataclasses.replace(LONELY, leader=NAMES[0]), dataclasses.replace(LONELY, role=""))
    done = 0
    for one, two, run, force in itertools.product(*peers, runs, (False, True)):
        view = dataclasses.replace(LOST, peers=(one, two), running=run)
        if isinstance(forced_rebuild.plan(view, VOTERS, force=force), Reconfigure):
            done += 1
            assert run is LONELY
            assert all(not p.leader and (not p.answers or NO_ENTRY < p.last <= run.last) for p in (one, two))
    assert done


@pytest.mark.parametrize("votes", list(itertools.product([False, True], repeat=2)))
@pytest.mark.parametrize("indexes", [(50, 50), (50, 51), (51, 50)])
def test_statuses_and_refusals_advise_one_command_that_is_accepted(votes: tuple[bool, bool], indexes: tuple[int, int]):
    """Controllers 0 and 1 remain of a cluster whose other members, all of them voters, have departed."""
    names = tuple(f"controller-{n}-10{n}" for n in range(5))
    voters = frozenset(name for name, is_voter in zip(names, (*votes, True, True, True), strict=True) if is_voter)

    def view_of(n: int) -> View:
        conf = msgspec.structs.replace(
            NAMED,
            controller_id=str(n),
            db_bind_addresses={"0": "10.0.0.10", "1": "10.0.0.11"},
            departed=("2", "3", "4"),
            units={"0": "ha/0", "1": "ha/1"},
        )
        other = dataclasses.replace(stuck(str(1 - n), index=indexes[1 - n]), votes=votes[1 - n], name=names[1 - n])
        return View(
            conf=conf,
            disk=Disk(identity=msgspec.structs.replace(ME, controller_id=str(n), dqlite_id=100 + n)),
            running=dataclasses.replace(
                LONELY, role="voter" if votes[n] else "stand-by", last=LastEntry(3, indexes[n])
            ),
            peers=(other, silent("2"), silent("3"), silent("4")),
            members=names,
        )

    views = [view_of(0), view_of(1)]
    (command,) = {single_member.decide(v, v.conf, v.disk.identity, v.running).remedy for v in views}
    outcomes = [forced_rebuild.plan(view, voters, force=False) for view in views]

    _, _, unit, action = command.split()
    chosen = int(unit[-1])
    assert indexes[chosen] == max(indexes)
    assert isinstance(outcomes[chosen], Reconfigure) == (action == "rebuild-cluster")
    assert action == "rebuild-cluster" or not any(isinstance(outcome, Reconfigure) for outcome in outcomes)
    assert all(outcome.endswith(command) for outcome in outcomes if isinstance(outcome, str))
