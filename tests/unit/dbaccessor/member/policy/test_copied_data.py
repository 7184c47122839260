"""Copied data directories: no entry that is still on a disk is lost, and unclear cases wait for an operator."""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.member.policy.actions import Action, PutAside, Reconfigure, Start, Wait
from dbaccessor.member.policy.decide import decide
from dbaccessor.member.policy.situation import Disk, View
from message_facts import has_facts
from samples.situations import GOOD, LAST, ME, NAMES, conf, member, silent

COPY = dataclasses.replace(GOOD, copied=True, last=LAST)
BEHIND = LastEntry(LAST.term, LAST.index - 1)
COPIES = tuple(member(i, copied=True, last=BEHIND) for i in ("1", "2"))


def told(*peers, disk: Disk = COPY, strangers: str = "", **changes) -> Action:
    view = View(conf=conf(**changes), disk=disk, peers=peers, members=NAMES, strangers=frozenset(strangers))
    return decide(view)


def test_copy_is_put_aside_if_the_others_have_a_leader():
    action = told(member("1", leader=NAMES[1], running=True), member("2", leader=NAMES[1], running=True))

    assert isinstance(action, PutAside)
    assert "the others have a leader" in action.reason


def test_newest_copy_reconfigures_and_the_others_wait():
    action = told(*COPIES)

    assert isinstance(action, Reconfigure)
    assert action.dropping == NAMES[1:]
    for newer in (LastEntry(LAST.term, LAST.index + 1), LAST):  # Of two equal ones, the last by name.
        waiting = told(COPIES[0], member("2", copied=True, last=newer))
        assert isinstance(waiting, Wait)
        assert "controller 2 must start first" in waiting.reason


def test_copy_is_put_aside_if_an_original_has_all_its_entries():
    assert isinstance(told(COPIES[0], member("2", running=True, last=LAST)), PutAside)
    assert isinstance(told(COPIES[0], member("2", running=True, last=BEHIND)), Reconfigure)


@pytest.mark.parametrize(
    ("peers", "changes", "facts"),
    [
        ((COPIES[0], silent("2")), {}, ["start controller 2", "hactl recover"]),
        ((COPIES[0], member("2", copied=True)), {}, ["hactl recover"]),
        ((member("1", last=BEHIND), member("2", last=BEHIND)), {}, ["controllers 1, 2", "no leader", "status"]),
        (COPIES, {"db_epoch": 1, "db_last_term": LAST.term, "db_last_index": LAST.index + 9}, ["hactl recover"]),
        (COPIES, {"strangers": "7"}, ["not list", "controller 7"]),
        (COPIES, {"disk": dataclasses.replace(COPY, damage="open-1 is empty")}, ["open-1 is empty"]),
    ],
)
def test_copy_waits_with_a_remedy_if_the_newest_log_is_unknown(peers, changes, facts):
    action = told(*peers, **changes)

    assert isinstance(action, Wait)
    assert has_facts(f"{action.reason}: {action.remedy}", *facts)


def test_lone_controller_reconfigures_with_its_copy():
    alone = View(conf=conf(db_bind_addresses={"0": "10.0.0.10"}), disk=COPY, members=NAMES[:1])

    assert isinstance(decide(alone), Reconfigure)


@dataclass(frozen=True)
class Machine:
    """A stopped member whose log had `wrote` entries. Its copy has the first `kept` of them; None: the original."""

    wrote: int
    kept: int | None

    @property
    def end(self) -> int:
        return self.wrote if self.kept is None else min(self.kept, self.wrote)


MACHINES = st.lists(st.builds(Machine, st.integers(1, 9), st.none() | st.integers(1, 9)), min_size=1, max_size=5)


def seen_by(n: int, machines: Sequence[Machine]) -> Action:
    """Return the decision of member n when all have started, and no leader was elected for the hold time."""
    names = tuple(f"controller-{i}-{100 + i}" for i in range(len(machines)))
    peers = [
        member(str(i), copied=m.kept is not None, running=m.kept is None, last=LastEntry(1, m.end))
        for i, m in enumerate(machines)
    ]
    own = peers.pop(n)
    identity = msgspec.structs.replace(ME, controller_id=str(n), dqlite_id=100 + n)
    disk = Disk(identity, 100 + n, has_files=True, copied=own.copied, last=own.last)
    told = conf(controller_id=str(n), db_bind_addresses={str(i): f"10.0.0.{10 + i}" for i in range(len(machines))})
    return decide(View(conf=told, disk=disk, peers=tuple(peers), members=names))


@given(MACHINES)
def test_no_combination_of_copies_loses_an_acknowledged_entry(machines: list[Machine]):
    committed = sorted((m.wrote for m in machines), reverse=True)[quorum.quorum(len(machines)) - 1]
    left = min(committed, max(m.end for m in machines))
    originals = [m for m in machines if m.kept is None]
    actions = {n: seen_by(n, machines) for n, m in enumerate(machines) if m.kept is not None}

    alone = [n for n, action in actions.items() if isinstance(action, Reconfigure)]
    assert not any(isinstance(action, Start) for action in actions.values()), "no copy votes"
    assert len(alone) <= 1
    assert all(machines[n].end >= left for n in alone)
    if len(originals) >= quorum.quorum(len(machines)):
        assert not alone or len(machines) == 1, "the originals elect a leader"
    for n, action in actions.items():
        if isinstance(action, PutAside):
            assert any(m.end >= machines[n].end for m in originals)
    if not originals:
        assert alone, "a cluster that was copied as a whole goes on"
