"""The own node's end: in order, with an error, or never."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from pathlib import Path

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.localnode import MemberFact, Probe
from dbaccessor.dqlite.raft import raftfiles
from dbaccessor.member import ownnode
from dbaccessor.member.ownnode import OwnNode
from dbaccessor.network.raftterms import Listener, Terms
from rafttalk import append_entries_result, opening
from walheader import header


class NodeThatStops:
    def __init__(self, how) -> None:
        self.running = True
        self._how = how

    def stop(self) -> None:
        self._how()
        self.running = False


def own_node(tmp_path, how) -> OwnNode:
    own = OwnNode(tmp_path)
    own._node = NodeThatStops(how)
    return own


def test_a_node_that_never_stops_is_left_behind_at_the_limit(tmp_path, caplog):
    let_go = threading.Event()
    own = own_node(tmp_path, let_go.wait)

    async def story() -> None:
        await own.stop(limit_seconds=0.05)
        assert (own.stuck, own.running) == (True, False)
        await own.finish(limit_seconds=0.05)
        assert own.stuck

    asyncio.run(story())

    assert "it waits for a request that does not end" in caplog.text
    assert "it ends with this process" in caplog.text
    let_go.set()


def test_a_node_that_stops_is_not_stuck(tmp_path):
    own = own_node(tmp_path, lambda: None)

    asyncio.run(own.stop())

    assert (own.stuck, own.running) == (False, False)


def test_a_stop_that_fails_says_so_and_came_back(tmp_path):
    def fail() -> None:
        raise errors.Refused("it says no")

    own = own_node(tmp_path, fail)

    with pytest.raises(errors.Refused, match="it says no"):
        asyncio.run(own.stop())
    assert not own.stuck


@pytest.mark.parametrize(("leader", "spoken", "restarts"), [("", 50, True), ("", 0, False), ("other", 50, False)])
def test_a_voter_that_ignores_its_leader_restarts(tmp_path, monkeypatch, leader: str, spoken: int, restarts: bool):
    own, node = OwnNode(tmp_path), NodeThatSays()
    own.local, own.terms, own._name = node, Terms(7), "me"
    node.probed = Probe(leader, (MemberFact(7, "me", "voter"),))
    asyncio.run(own.look())
    own.terms.spoken = spoken
    asyncio.run(own.look())
    assert not own.deposed, "it may be receiving a large message"
    monkeypatch.setattr(ownnode, "_IGNORING_SECONDS", 0.0)

    asyncio.run(own.look())

    assert own.deposed is restarts


class NodeThatSays:
    def __init__(self) -> None:
        self.probed: Probe | None = None

    async def probe(self, deadline_seconds: float) -> Probe | None:
        return self.probed


@pytest.mark.parametrize(
    ("seen", "deposed"),
    [
        ([("other", 1), ("me", 2), ("me", 2)], False),
        ([("other", 1), ("other", 2), ("", 3)], False),
        ([("me", 2), (None, 2), ("me", 2)], False),
        ([("me", 2), ("other", 3)], True),
        ([("me", 2), ("", 2)], True),
        ([("me", 2), (None, 3), ("other", 3), ("me", 4)], True),
        ([("me", 2), ("me", 4)], True),
    ],
)
def test_a_node_that_led_and_does_so_no_longer_or_in_a_later_term_is_deposed(tmp_path, seen, deposed):
    """None: it does not answer, which is no news."""
    own = own_node(tmp_path, lambda: None)
    own._name, own.local = "me", NodeThatSays()

    async def story() -> None:
        for leader, term in seen:
            (tmp_path / "metadata1").write_bytes(raftfiles.METADATA.pack(raftfiles.FORMAT, 1, term, 0))
            own.local.probed = None if leader is None else Probe(leader, ())
            await own.look()

    asyncio.run(story())

    assert own.deposed is deposed


@pytest.mark.parametrize(("leader", "deposed"), [("me", False), ("other", True), ("", True)])
def test_a_leader_whose_term_is_not_known_is_deposed_when_it_leads_no_longer(tmp_path, leader, deposed):
    """A newer libdqlite may write its term in a format that is not known here."""
    own = own_node(tmp_path, lambda: None)
    own._name, own.local = "me", NodeThatSays()
    (tmp_path / "metadata1").write_bytes(raftfiles.METADATA.pack(2, 1, 2, 0))

    async def story() -> None:
        for each in ("me", leader):
            own.local.probed = Probe(each, ())
            await own.look()

    asyncio.run(story())

    assert own.deposed is deposed


@pytest.mark.parametrize("led", [True, False], ids=["later", "from the first look on"])
def test_a_leader_whose_files_cannot_be_read_for_a_while_is_not_deposed(tmp_path, monkeypatch, led):
    """As where no descriptor is free: it would be stopped as soon as there is one, and lead well all the time."""
    own = own_node(tmp_path, lambda: None)
    own._name, own.local, own.terms = "me", NodeThatSays(), Terms(7)
    own.terms.begin(1)
    listener = Listener(own.terms, 8)
    listener(memoryview(opening(8) + append_entries_result(2)))
    (tmp_path / "metadata1").write_bytes(raftfiles.METADATA.pack(raftfiles.FORMAT, 1, 2, 7))
    own.local.probed = Probe("me", ())

    def full(path: Path) -> bytes:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE), str(path))

    async def story() -> None:
        if led:
            await own.look()
        with monkeypatch.context() as patched:
            patched.setattr(Path, "read_bytes", full)
            await own.look()
            await own.look()
        await own.look()

    asyncio.run(story())

    assert not own.deposed


@pytest.mark.parametrize(
    ("seen", "deposed"),
    [
        # It was elected in term 2, by which it was busy, and others followed it, until another one was.
        ([("other", 1, ()), (None, 2, (2,)), (None, 2, (2,)), ("other", 3, ())], True),
        ([("other", 1, ()), ("other", 3, (2,)), ("other", 3, ())], True),
        ([("other", 1, ()), (None, 2, (2,)), ("me", 4, (4,))], True),
        ([("other", 1, ()), ("me", 2, (2,)), ("me", 2, ()), (None, 4, (4,)), ("me", 6, (6,))], True),
        # Nobody has followed it: it was a candidate in term 2, and lost.
        ([("other", 1, ()), (None, 2, ()), (None, 2, ()), ("other", 3, ())], False),
        ([("other", 1, ()), ("", 2, ()), ("other", 3, ()), ("other", 3, ())], False),
        ([("other", 1, ()), (None, 2, (2,)), ("me", 2, (2,)), ("me", 2, (2,))], False),
        # It was elected after it had answered, or after somebody else had asked it.
        ([("other", 1, ()), ("other", 1, (2,)), ("me", 2, ())], False),
        # What is heard late of a leadership that was seen to end, or of the run before.
        ([("me", 2, ()), ("other", 3, (2,)), ("other", 3, ()), ("other", 3, ())], False),
        ([("other", 1, (1,)), ("other", 2, ()), ("other", 2, ())], False),
    ],
)
def test_a_leadership_that_came_and_went_between_two_looks_is_noticed(tmp_path, seen, deposed):
    """Of each look: whom the node follows, its term, and in which terms others have said before that they follow it.

    It votes for itself whenever it is a candidate, with a long log; and it has a short one where it is seen to lead.
    """
    own = own_node(tmp_path, lambda: None)
    own._name, own.local, own.terms = "me", NodeThatSays(), Terms(7)
    own.terms.begin(1)
    listener = Listener(own.terms, 8)
    listener(memoryview(opening(8)))
    log = os.memfd_create("dqlite-shm")

    async def story() -> None:
        for leader, term, followed_in in seen:
            os.pwrite(log, header(10 if leader == "me" else 2000) * 2, 0)
            vote = 7 if leader in (None, "") else 0
            (tmp_path / "metadata1").write_bytes(raftfiles.METADATA.pack(raftfiles.FORMAT, 1, term, vote))
            for followed in followed_in:
                listener(memoryview(append_entries_result(followed)))
            own.local.probed = None if leader is None else Probe(leader, ())
            await own.look()

    try:
        asyncio.run(story())
    finally:
        os.close(log)

    assert own.deposed is deposed
