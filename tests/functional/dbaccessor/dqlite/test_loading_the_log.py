"""How an engine node handles files that contradict each other, and a failed start."""

import asyncio
import contextlib
import socket
import struct
from pathlib import Path

import pytest

from clusters.dqlite_nodes import DEADLINE_SECONDS, until
from dbaccessor import errors
from dbaccessor.dqlite import node
from dbaccessor.dqlite.raft import disk_log, file_format, new_log, protocol, requests
from dbaccessor.dqlite.raft.entries import LastEntry
from samples.raft_messages import message, words

BARRIER = 2


def wait(fact):
    asyncio.run(until(lambda: asyncio.to_thread(fact), "the write"))


class Follower:
    """Node 0, whose log begins with an entry that makes node 1 the only voter. The test plays node 1."""

    def __init__(self, nodes):
        self._nodes = nodes
        self.directory = nodes.directory(0)
        nodes.make(0)
        nodes.ids[1] = node.new_id()
        new_log.write(self.directory, nodes.ids[1], nodes.name(1))

    def append(self, term, *entry_terms):
        """Run the node until it has stored entries of these terms after entry 1."""
        entries = b"".join(struct.pack("<QB3xI", each, BARRIER, 8) for each in entry_terms)
        header = words(term, 1, 1, 0, len(entry_terms)) + entries + bytes(8)
        last = LastEntry(term=entry_terms[-1], index=1 + len(entry_terms))
        with self._running(message(protocol.APPEND_ENTRIES, header, bytes(8 * len(entry_terms)))):
            wait(lambda: disk_log.last_entry_on_disk(self.directory) == last)

    def install(self, term, last):
        """Run the node until it has installed a snapshot without databases."""
        members = b"\1" + words(1, self._nodes.ids[1]) + self._nodes.name(1).encode() + b"\0\1"
        members += bytes(-len(members) % 8)
        state = words(1, 0)
        header = words(term, last.index, last.term, 1, len(members)) + members + words(len(state))
        with self._running(message(protocol.INSTALL_SNAPSHOT, header, state)):
            wait(lambda: self._is_installed(last.index))

    def segments(self):
        return {path: path.read_bytes() for path in self.directory.glob("0*")}

    def _is_installed(self, index):
        listing = file_format.Listing.of(self.directory)
        return listing.snapshot[1] == index and not listing.closed

    @contextlib.contextmanager
    def _running(self, request):
        self._nodes.start(0)
        with socket.socket(socket.AF_UNIX) as stream:
            stream.settimeout(DEADLINE_SECONDS)
            stream.connect("\0" + self._nodes.socket_name(0))
            stream.sendall(requests.introduction(self._nodes.ids[1], self._nodes.name(1)) + request)
            yield
        self._nodes.stop(0)


def put_back(segments):
    for path, content in segments.items():
        path.write_bytes(content)


def test_a_start_deletes_no_segment_that_a_longer_stale_one_contradicts(nodes):
    """Up to 0.5.0, a follower could skip a truncation on disk."""
    follower = Follower(nodes)
    follower.append(2, 2, 2, 2, 2)
    stale = follower.segments()
    follower.append(3, 3, 3)
    put_back(stale)
    before = follower.segments()

    with pytest.raises(errors.Refused, match="contradicts"):
        nodes.start(0)

    assert follower.segments() == before


def test_a_follower_installs_a_snapshot_over_an_uncommitted_entry_of_a_later_term(nodes):
    follower = Follower(nodes)
    follower.append(4, 4)

    follower.install(5, LastEntry(term=3, index=2))

    assert disk_log.last_entry_on_disk(follower.directory) == LastEntry(term=3, index=2)


def test_a_node_does_not_start_on_a_log_that_contradicts_its_snapshot(nodes):
    """The installation was interrupted before it had removed the old log."""
    follower = Follower(nodes)
    follower.append(4, 2, 4)
    stale = follower.segments()
    follower.install(5, LastEntry(term=3, index=2))
    put_back(stale)

    with pytest.raises(errors.Refused, match="contradicts the snapshot"):
        nodes.start(0)


def test_failed_start_releases_its_descriptors_and_address(nodes):
    follower = Follower(nodes)
    follower.append(2, 2, 2)
    stale = follower.segments()
    follower.append(3, 3)
    put_back(stale)
    descriptors = len(list(Path("/proc/self/fd").iterdir()))

    for _ in range(3):
        with pytest.raises(errors.Refused, match="raft_start"):
            nodes.start(0)

    assert len(list(Path("/proc/self/fd").iterdir())) <= descriptors
