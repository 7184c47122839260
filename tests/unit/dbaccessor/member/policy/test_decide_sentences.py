"""Every combination of inputs to `decide` yields one action, whose reason is in this table and is true."""

from __future__ import annotations

import dataclasses
import itertools
import re
from collections.abc import Callable, Iterator

import msgspec
import pytest

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.member.policy.actions import (
    Action,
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
from dbaccessor.member.policy.decide import decide
from dbaccessor.member.policy.situation import Disk, Peer, Running, View
from dbaccessor.state.identity import Identity
from samples import rewording
from samples.situations import ALONE, E1, E1_OTHER, E2, GOOD, LAST, ME, NAMED, NAMES, blank, conf, member


def disk(**changes: object) -> Disk:
    return dataclasses.replace(GOOD, **changes)  # type: ignore[arg-type]


def me(**changes: object) -> Disk:
    return disk(identity=msgspec.structs.replace(ME, **changes))


CONFS = (
    None,
    NAMED,
    ALONE,
    msgspec.structs.replace(ALONE, db_unresolved=("3",)),
    msgspec.structs.replace(ALONE, db_voters=("1", "2")),
    msgspec.structs.replace(ALONE, db_last_term=3, db_last_index=51),
    msgspec.structs.replace(ALONE, db_epoch=2),
    msgspec.structs.replace(ALONE, bootstrapped=False),
    msgspec.structs.replace(ALONE, bootstrapped=False, bootstrap_controller="1"),
    conf(bootstrapped=False),
    conf(cluster_uuid=""),
    conf(cluster_uuid="other"),
    conf(db_bind_addresses={"1": "10.0.0.11"}),
    conf(db_bind_addresses={"1": "10.0.0.11"}, departed=("0",)),
)
DISKS = (
    Disk(),
    Disk(past_cluster_uuids=("u",)),
    Disk(identity=ME),
    Disk(has_files=True),
    GOOD,
    disk(damage="checksum mismatch"),
    disk(copied=True),
    disk(copied=True, last=LAST),
    disk(marked_id=99),
    me(state="joining"),
    me(state="left"),
    me(superseded=E2),
    me(controller_id="7"),
)
RUNS = (
    Running("voter", "", 10.0, LAST),
    Running("voter", "", 1.0, LAST),
    Running("spare", "", 10.0),
    Running("voter", NAMES[1], 0.0, LAST),
    Running("voter", "", 0.0, answers=False),
    Running("voter", "", 10.0, answers=False),
    Running("voter", "", 10.0, LAST, removed_by=NAMES[1]),
    Running("voter", "", 10.0, LAST, co_voter=NAMES[1]),
)


# It became a voter, by the own log, and does not know it.
UNAWARE = member("1", running=True, name=NAMES[1], votes=False, last=LastEntry(LAST.term, LAST.index - 1))
ONE = (
    Peer("1", silent_seconds=10.0),
    Peer("1", silent_seconds=1.0),
    Peer("1"),
    Peer("1", answers=True, holds_data=False),
    member("1"),
    member("1", name=NAMES[1], leader=NAMES[1]),
    member("1", epoch=E1_OTHER),
    member("1", epoch=E1_OTHER, leader=NAMES[1]),
    member("1", epoch=E2),
    UNAWARE,
)
TWO = (Peer("2", silent_seconds=10.0), member("2"), member("2", leader=NAMES[1]))


def views() -> Iterator[View]:
    yield View(conf=conf(bootstrap_controller="7", departed=("7",), db_voters=()), peers=(blank("1"), blank("2")))
    for c, d, (first, second) in itertools.product(CONFS, DISKS, itertools.product(ONE, TWO)):
        view = View(conf=c, disk=d, peers=(first, second), members=NAMES, recorded_generation=3)
        yield view
        yield dataclasses.replace(view, peers_asked=False)
        if d.copied:
            yield View(conf=c, disk=d)
        # A node runs on nothing but data that was good when it started.
        if d.identity is not None and d.has_files and not d.damage and not d.copied:
            for run in RUNS:
                yield dataclasses.replace(view, running=run)
            yield dataclasses.replace(view, running=RUNS[0], recorded_generation=5)
            yield dataclasses.replace(view, running=RUNS[0], members=NAMES[:1])


def holders(v: View) -> list[Peer]:
    return [p for p in v.peers if p.answers and p.same_cluster and p.holds_data]


def own(v: View) -> ControllerConf:
    assert v.conf is not None
    return v.conf


def ident(v: View) -> Identity:
    assert v.disk.identity is not None
    return v.disk.identity


def leaderless(v: View) -> bool:
    """Return whether the node runs, answers, and has reported no leader for the hold time."""
    return v.running is not None and v.running.answers and not v.running.leader and v.running.silent_seconds >= 3


def nothing(v: View) -> bool:
    return v.disk.identity is None and not v.disk.has_files and v.running is None


def joins(v: View) -> bool:
    return nothing(v) or ident(v).state == "joining"


# kind, topic of a Wait, the sentence, and what must be so where it is said.
TABLE: tuple[tuple[type, str, str, Callable[[View], bool]], ...] = (
    (Serve, "", "still serving; there is no readable.*", lambda v: v.conf is None and v.running is not None),
    (Wait, "bind-address", "there is no controller configuration file yet", lambda v: v.conf is None),
    (
        Wait,
        "bind-address",
        r"the configuration \(generation 5\) does not assign controller 0 an address",
        lambda v: own(v).local_address is None and v.running is None,
    ),
    (Wait, "bind-address", "controller 0 was removed from the cluster", lambda v: "0" in own(v).departed),
    (
        Wait,
        "cluster-uuid",
        "the leader unit has not yet published.*",
        lambda v: nothing(v) and not own(v).cluster_uuid,
    ),
    (
        Bootstrap,
        "",
        "the configuration designates controller 0 to bootstrap cluster (u|other)",
        lambda v: (
            nothing(v)
            and not own(v).bootstrapped
            and own(v).bootstrap_controller == "0"
            and not holders(v)
            and own(v).cluster_uuid not in v.disk.past_cluster_uuids
            and v.peers_asked
            and own(v).local_address is not None
        ),
    ),
    (
        Wait,
        "lost-data",
        "cluster .* exists, but its data is missing from this controller, which is the last one",
        lambda v: not v.disk.has_files and not own(v).others,
    ),
    (
        Wait,
        "lost-data",
        "every unit with the data was removed; waiting for a new, empty cluster",
        lambda v: not v.disk.has_files and not holders(v) and own(v).bootstrap_controller in own(v).departed,
    ),
    (Wait, "lost-data", "the data is missing from every controller", lambda v: not v.disk.has_files and not holders(v)),
    (Wait, "data", "the data of .* is missing, and the others have no leader", lambda v: not v.disk.has_files),
    (
        Wait,
        "data",
        ".*; it stays in place until the others have a leader",
        lambda v: v.disk.has_files and not v.running,
    ),
    (
        Wait,
        "join",
        "controller 1 will bootstrap the cluster but has no address yet",
        lambda v: nothing(v) and not own(v).others,
    ),
    (
        Wait,
        "peers",
        "asking the other controllers whether the cluster exists",
        lambda v: nothing(v) and not v.peers_asked,
    ),
    (Wait, "peers", "asking the other members whether a newer.*", lambda v: v.running is None and not v.peers_asked),
    (Join, "", "joins cluster .* through its leader controller-1-101", lambda v: nothing(v) and bool(holders(v))),
    (Join, "", "resumes joining cluster .* through its leader controller-1-101", lambda v: ident(v).state == "joining"),
    (
        Wait,
        "join",
        r"no member of cluster .* has responded yet( \(no response from .*\))?",
        lambda v: joins(v) and not holders(v),
    ),
    (
        Wait,
        "join",
        "no leader among the responding members: controllers? .*",
        lambda v: joins(v) and bool(holders(v)),
    ),
    (
        Wait,
        "epoch",
        "the members are in rival epochs, .*",
        lambda v: joins(v) and len({p.epoch for p in holders(v)}) > 1,
    ),
    (PutAside, "", "data without an identity file: .*", lambda v: v.disk.identity is None and v.disk.has_files),
    (PutAside, "", r"data of epoch 1 .* was superseded by epoch 2 .*", lambda v: ident(v).superseded == E2),
    (PutAside, "", "data of controller 7; this is controller 0", lambda v: v.running is None),
    (
        PutAside,
        "",
        "data of cluster u; the configuration says other",
        lambda v: v.running is None and own(v).cluster_uuid == "other",
    ),
    (PutAside, "", "the data directory belongs to Dqlite id 99, .*", lambda v: v.disk.marked_id == 99),
    (
        PutAside,
        "",
        "the data directory is a copy or is incomplete, .*; the others have a leader",
        lambda v: v.disk.copied and any(p.leader and p.epoch == E1 for p in holders(v)),
    ),
    (
        Wait,
        "data",
        (
            "the data directory is a copy or is incomplete, .*;"
            " (no response from controllers? .*|the members are determining .*)"
        ),
        lambda v: v.disk.copied and (v.disk.last != LAST or not v.peers or any(not p.last.index for p in v.peers)),
    ),
    (
        Reconfigure,
        "",
        r"the data directory is a copy or is incomplete, and no member has a newer log \(index 50 of term 3\)",
        lambda v: v.disk.last == LAST and not any(p.leader for p in holders(v)),
    ),
    (
        PutAside,
        "",
        "the node cannot start on its data: checksum mismatch; the others have a leader",
        lambda v: any(p.leader and p.epoch == E1 for p in holders(v)),
    ),
    (
        Wait,
        "data",
        "the node cannot start on its data: checksum mismatch",
        lambda v: not any(p.leader and p.epoch == E1 for p in holders(v)),
    ),
    (
        PutAside,
        "",
        "controller-0-100 was removed from the cluster; the configuration still lists controller 0",
        lambda v: v.running is not None and v.running.removed_by and own(v).local_address is not None,
    ),
    (
        Wait,
        "removed",
        "controller-0-100 was removed from the cluster",
        lambda v: v.running is not None and v.running.removed_by,
    ),
    (
        Forget,
        "",
        "the data of controller-0-100 is missing; this controller is joining under a new id",
        lambda v: not v.disk.has_files,
    ),
    (
        Supersede,
        "",
        r"epoch 2 \(cccc\) exists; this node's data is from epoch 1 \(aaaa\) and must no longer be used",
        lambda v: any(p.epoch == E2 for p in v.peers) and ident(v).superseded is None,
    ),
    (
        Wait,
        "left",
        "controller-0-100 has left the cluster permanently",
        lambda v: ident(v).state == "left",
    ),
    (
        Wait,
        "configuration",
        "the configuration is for cluster other, but this node is a member of u",
        lambda v: v.running is not None and own(v).cluster_uuid == "other",
    ),
    (
        Wait,
        "configuration",
        "the configuration is controller 0's, but this node is controller 7's",
        lambda v: v.running is not None and ident(v).controller_id == "7",
    ),
    (
        Start,
        "",
        r"starting with the data of controller-0-100, epoch 1 \(aaaa\)",
        lambda v: v.disk == GOOD and v.peers_asked,
    ),
    (Start, "", "starting, and will finish joining later: .*", lambda v: ident(v).state == "joining" and v.peers_asked),
    (Serve, "", "controller-0-100 is a member; the leader is controller-1-101", lambda v: v.running == RUNS[3]),
    (Serve, "", "no leader; an election may be in progress", lambda v: v.running == RUNS[1]),
    (Serve, "", "this controller's node is busy and has not responded yet", lambda v: v.running == RUNS[4]),
    (Wait, "node", "this controller's node is not responding", lambda v: v.running == RUNS[5]),
    (
        Wait,
        "leader",
        "no leader here, but controller [12] is following .*",
        lambda v: leaderless(v) and any(p.leader for p in holders(v)),
    ),
    (
        Wait,
        "epoch",
        r"controller 1 and this one are in rival epochs 1 \(bbbb\) and 1 \(aaaa\)",
        lambda v: (leaderless(v) or v.disk.copied) and any(p.epoch == E1_OTHER for p in v.peers),
    ),
    (
        Wait,
        "leader",
        "no leader, and the configuration does not assign this controller an address",
        lambda v: leaderless(v) and own(v).local_address is None,
    ),
    (
        Wait,
        "leader",
        (
            "no quorum(: controllers? [12, ]+ (is|are) not responding"
            "| until controllers? .* (has|have) started|, although .*)"
        ),
        lambda v: leaderless(v) and bool({*own(v).others, *own(v).db_unresolved}),
    ),
    (
        Wait,
        "leader",
        r"no leader; the configuration \(generation 5\) is not newer than the last join \(generation 5\)",
        lambda v: leaderless(v) and v.recorded_generation == 5,
    ),
    (
        Wait,
        "leader",
        "no leader; member controller-1-101 could not be contacted yet",
        lambda v: leaderless(v) and v.peers[0] == ONE[2],
    ),
    (
        Wait,
        "leader",
        "no leader; controller [12] was removed but is still responding with this cluster's data",
        lambda v: leaderless(v) and bool(holders(v)),
    ),
    (
        Wait,
        "leader",
        "no leader; member controller-1-101 has not been silent for long enough",
        lambda v: leaderless(v) and v.peers[0] == ONE[1],
    ),
    (
        Wait,
        "leader",
        "no leader; this node is a spare, so its log may be outdated or empty",
        lambda v: v.running == RUNS[2],
    ),
    (
        Wait,
        "leader",
        "no leader; the last known voters were 1, 2, not this controller",
        lambda v: leaderless(v) and own(v).db_voters == ("1", "2"),
    ),
    (
        Wait,
        "leader",
        "no leader; this node's log ends at index 50 of term 3, but the newest known log ends at index 51 of term 3",
        lambda v: leaderless(v) and own(v).db_last_index == 51,
    ),
    (
        Wait,
        "leader",
        "no leader, although this node is the only member",
        lambda v: leaderless(v) and v.members == NAMES[:1],
    ),
    (
        Wait,
        "leader",
        "no leader; epoch 2 was started elsewhere, but this node's data is from epoch 1",
        lambda v: leaderless(v) and own(v).db_epoch == 2,
    ),
    (
        Wait,
        "epoch",
        "epoch 2 was started elsewhere, but this node's data is from epoch 1",
        lambda v: (
            v.running is None
            and v.peers_asked
            and own(v).db_epoch == 2
            and not any(p.leader and p.epoch == E1 for p in holders(v))
        ),
    ),
    (
        Reconfigure,
        "",
        "no leader; generation 5 lists only this controller; controller-1-101, controller-2-102 silent.*",
        lambda v: (
            leaderless(v)
            and v.running in (RUNS[0], RUNS[-1])
            and not own(v).others
            and v.recorded_generation < 5
            and not any(p.answers and p.holds_data for p in v.peers)
            and all(p.answers or (p.silent_seconds or 0) >= v.hold_seconds for p in v.peers)
            and not own(v).db_unresolved
            and own(v).db_voters == ()
            and own(v).db_last_index <= 50
            and own(v).db_epoch < 2
        ),
    ),
    (
        Reconfigure,
        "",
        f"no leader; {NAMES[1]} does not know that it is a voter, and its log is older than this node's",
        lambda v: (
            v.running == RUNS[-1]
            and UNAWARE in v.peers
            and not any(p.leader for p in v.peers)
            and bool(own(v).local_address)
            and own(v).db_voters == ()
            and own(v).db_last_index <= 50
            and own(v).db_epoch < 2
        ),
    ),
    (
        Reconfigure,
        "",
        f"no leader; controller 1 no longer has the data of {NAMES[1]}, the other voter",
        lambda v: (
            v.running == RUNS[-1]
            and ONE[3] in v.peers
            and not any(p.leader for p in v.peers)
            and bool(own(v).local_address)
            and own(v).db_voters == ()
            and own(v).db_last_index <= 50
            and own(v).db_epoch < 2
        ),
    ),
)

# What passes by itself, or is mended elsewhere, leaves an operator nothing to do.
_WITHOUT_REMEDY = {"cluster-uuid", "peers", "join", "leader"}


def row_of(action: Action) -> int:
    topic = action.topic if isinstance(action, Wait) else ""
    found = [
        number
        for number, (kind, of, sentence, _) in enumerate(TABLE)
        if type(action) is kind and topic == of and re.fullmatch(sentence, action.reason)
    ]
    assert len(found) == 1, f"{action} is {len(found)} rows of the table"
    return found[0]


def test_every_reason_is_used_and_only_where_it_holds():
    rows: dict[tuple[type, str], int] = {}
    seen: set[int] = set()
    for view in views():
        action = decide(view)
        key = (type(action), f"{getattr(action, 'topic', '')}: {action.reason}")
        if key not in rows:
            rows[key] = row_of(action)
        number = rows[key]
        seen.add(number)
        assert TABLE[number][3](view), f"{action} is not true for {view}"
        if isinstance(action, Wait) and action.topic not in _WITHOUT_REMEDY:
            assert action.remedy, f"{action} has no remedy"
        if isinstance(action, Serve) and action.notice is not None:
            assert view.conf is not None
            if "in rival epochs" in action.notice.reason:
                assert any(p.epoch == E1_OTHER for p in view.peers)
            else:
                assert "epoch 2 was started elsewhere" in action.notice.reason
                assert view.conf.db_epoch == 2
    assert [TABLE[n][2] for n in range(len(TABLE)) if n not in seen] == []


def test_remedies_suit_the_charm_or_the_embedding_service():
    """A service that embeds the database has no unit, and a Juju operator cannot call Python functions."""
    told: dict[str, set[str]] = {"": set(), "ha": set()}
    seen = set()
    for view in views():
        action = decide(view)
        wait = getattr(action, "notice", action)
        if view.conf is None or not isinstance(wait, Wait) or (wait.topic, wait.reason) in seen:
            continue
        seen.add((wait.topic, wait.reason))
        for application, remedies in told.items():
            named = msgspec.structs.replace(view.conf, application=application)
            again = decide(dataclasses.replace(view, conf=named))
            remedies.add(getattr(again, "notice", again).remedy)

    of_units = re.compile(r"unit|juju|charm|controllerd|binding")
    of_services = re.compile(r"ownconf|DbAccessor|process")
    assert [remedy for remedy in told[""] if of_units.search(remedy)] == []
    assert [remedy for remedy in told["ha"] if of_services.search(remedy)] == []
    assert len(told["ha"]) > 10


def test_rewording_changes_no_decision(monkeypatch: pytest.MonkeyPatch):
    def without_words(action: object) -> object:
        if isinstance(action, Wait):
            return action.topic, action.problem.code, action.problem.level, action.problem.as_outage().level
        if dataclasses.is_dataclass(action):
            return type(action), [without_words(value) for name, value in vars(action).items() if name != "reason"]
        return action

    sample = list(itertools.islice(views(), 0, None, 7))
    before = [decide(view) for view in sample]
    rewording.reword_everything(monkeypatch)
    after = [decide(view) for view in sample]

    assert after != before
    assert list(map(without_words, after)) == list(map(without_words, before))
