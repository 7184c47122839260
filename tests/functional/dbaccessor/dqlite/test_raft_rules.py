"""One node of the engine, without a proxy, follows raft's rules.

The test plays the other member, message by message.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sqlite3
import struct
import time
from collections.abc import Iterator

import pytest

from clusters.dqlite_nodes import DEADLINE_SECONDS, InProcess
from dbaccessor.dqlite import node
from dbaccessor.dqlite.raft import disk_log, new_log, protocol, requests
from dbaccessor.dqlite.raft.entries import LastEntry
from samples import raft_messages

VOTE_RESULT = 4
BARRIER = 2
SNAPSHOT_INDEX = 5


class Peer:
    """Takes the place of node 1, and talks to node 0."""

    def __init__(self, nodes: InProcess, opened: contextlib.ExitStack) -> None:
        self._opened = opened
        self._listener = opened.enter_context(socket.socket(socket.AF_UNIX))
        self._listener.bind("\0" + nodes.socket_name(1))
        self._listener.listen()
        self._listener.settimeout(DEADLINE_SECONDS)
        self._stream = opened.enter_context(socket.socket(socket.AF_UNIX))
        self._stream.connect("\0" + nodes.socket_name(0))
        self._stream.sendall(requests.introduction(nodes.ids[1], nodes.name(1)))
        self._incoming = self._receive()

    def say(self, message: bytes) -> None:
        self._stream.sendall(message)

    def hang_up(self) -> None:
        """Return when the node has handled every message: it closes the connection only then."""
        self._stream.shutdown(socket.SHUT_WR)
        self._stream.settimeout(DEADLINE_SECONDS)
        assert self._stream.recv(1) == b""

    def next(self, kind: int) -> tuple[int, ...]:
        """Return the header of the node's next message of this kind."""
        return next(message.words for message in self._incoming if message.kind == kind)

    def _receive(self) -> Iterator[protocol.Message]:
        stream = self._opened.enter_context(self._listener.accept()[0])
        stream.settimeout(DEADLINE_SECONDS)
        messages = protocol.Messages()
        deadline = time.monotonic() + DEADLINE_SECONDS
        while time.monotonic() < deadline and (data := stream.recv(65536)):
            yield from (message for _, message in messages.feed(memoryview(data)) if message is not None)


@pytest.fixture
def voter(nodes: InProcess) -> Iterator[Peer]:
    """The second of two voters. Node 0 has no leader, and has started requesting votes."""
    asyncio.run(nodes.grow(2))
    nodes.stop(1)
    with contextlib.ExitStack() as opened:
        peer = Peer(nodes, opened)
        peer.next(protocol.REQUEST_VOTE)
        yield peer


@pytest.fixture
def leader(nodes: InProcess, tmp_path) -> Iterator[Peer]:
    """The leader of node 0, which has only a snapshot of term 1."""
    nodes.ids[1] = node.new_id()
    (folder := nodes.directory(0)).mkdir()
    with contextlib.closing(sqlite3.connect(tmp_path / "t")) as db:
        db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (a)")
    new_log.write(folder, nodes.ids[1], nodes.name(1), {"t": tmp_path / "t"})
    for file in list(folder.glob("snapshot-*")):
        file.rename(file.with_name(file.name.replace("-1-1-", f"-1-{SNAPSHOT_INDEX}-")))
    nodes.start(0)
    with contextlib.ExitStack() as opened:
        yield Peer(nodes, opened)


def pre_vote_with_an_empty_log(term: int) -> bytes:
    return raft_messages.message(protocol.REQUEST_VOTE, raft_messages.words(term, 8, 0, 0, 2))


def entries(before: int, terms: list[int]) -> bytes:
    """An AppendEntries of term 3 with barriers of these terms. Each barrier contains its own index."""
    described = b"".join(struct.pack("<QB3xI", term, BARRIER, 8) for term in terms)
    header = raft_messages.words(3, before, min(before, 1), 0, len(terms)) + described + raft_messages.words(0)
    return raft_messages.message(1, header, raft_messages.words(*range(before + 1, before + 1 + len(terms))))


def test_candidate_asks_under_an_alias(nodes: InProcess, voter: Peer):
    assert voter.next(protocol.REQUEST_VOTE)[1] == nodes.ids[0] + 2**63


def test_refused_pre_vote_names_the_voters_later_term(voter: Peer):
    voter.say(requests.losing_vote_request(8, 70))
    voter.say(pre_vote_with_an_empty_log(50))

    assert [voter.next(VOTE_RESULT)[:2] for _ in range(2)] == [(70, 0), (70, 0)]


def test_node_enters_the_term_of_a_candidate_whose_pre_vote_it_refuses(nodes: InProcess, voter: Peer):
    voter.say(pre_vote_with_an_empty_log(71))

    assert voter.next(VOTE_RESULT)[:2] == (71, 0)
    assert disk_log.stored_term(nodes.directory(0)) == 70
    assert voter.next(protocol.REQUEST_VOTE)[0] == 71


@pytest.mark.parametrize("before", [0, 2, SNAPSHOT_INDEX - 1, SNAPSHOT_INDEX])
def test_follower_stores_only_the_entries_after_its_snapshot(nodes: InProcess, leader: Peer, before: int):
    leader.say(entries(before, [1] * (SNAPSHOT_INDEX - before) + [2, 3]))

    assert leader.next(protocol.APPEND_ENTRIES_RESULT)[:3] == (3, 0, SNAPSHOT_INDEX + 2)
    nodes.stop(0)
    assert disk_log.last_entry_on_disk(nodes.directory(0)) == LastEntry(3, SNAPSHOT_INDEX + 2)
    (segment,) = nodes.directory(0).glob("0*")
    assert segment.read_bytes().endswith(raft_messages.words(SNAPSHOT_INDEX + 1, SNAPSHOT_INDEX + 2))


@pytest.mark.parametrize(("last", "rejected"), [(SNAPSHOT_INDEX - 1, SNAPSHOT_INDEX - 1), (SNAPSHOT_INDEX, 0)])
def test_follower_acknowledges_nothing_unless_it_can_check_the_last_entry(leader: Peer, last: int, rejected: int):
    leader.say(entries(0, [1] * last))

    assert leader.next(protocol.APPEND_ENTRIES_RESULT)[:3] == (3, rejected, SNAPSHOT_INDEX)


def test_follower_stops_if_the_leader_contradicts_its_snapshot(nodes: InProcess, leader: Peer):
    leader.say(entries(2, [1, 2, 2, 3]))
    leader.say(raft_messages.heartbeat(70))
    leader.hang_up()

    assert disk_log.stored_term(nodes.directory(0)) == 3, "raft still runs"
    assert disk_log.last_entry_on_disk(nodes.directory(0)) == LastEntry(1, SNAPSHOT_INDEX)
