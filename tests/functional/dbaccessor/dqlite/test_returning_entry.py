"""A follower on a slow disk gets an entry, loses it to the next leader, and gets it again from a third one."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from pathlib import Path

import pytest

from clusters.dqlite_nodes import DEADLINE_SECONDS, until
from clusters.faulty_node import WithFaultyDisk
from dbaccessor.dqlite.raft import disk_log, requests
from dbaccessor.dqlite.raft.disk_log import LastEntry
from injection.faulty_disk import Fault
from samples import raft_messages

pytestmark = pytest.mark.needs("cc")

BARRIER = 2


def append(nodes: WithFaultyDisk, term: int, after: LastEntry, *terms: int, commit: int = 0) -> None:
    """Send entries of these terms. Return when node 0 has handled them: it closes the connection only then."""
    described = b"".join(struct.pack("<QB3xI", each, BARRIER, 8) for each in terms)
    header = raft_messages.words(term, after.index, after.term, commit, len(terms)) + described + bytes(8)
    message = raft_messages.message(1, header, bytes(8 * len(terms)))
    with socket.create_connection(("127.0.0.1", nodes.ports[0]), DEADLINE_SECONDS) as stream:
        stream.sendall(requests.introduction(nodes.ids[1], nodes.name(1)) + message)
        stream.shutdown(socket.SHUT_WR)
        assert stream.recv(1) == b""


def test_entry_that_returns_during_its_first_write_is_stored_and_applied(tmp_path: Path):
    first, last = LastEntry(term=2, index=1), LastEntry(term=4, index=3)

    async def is_stored() -> bool:
        append(nodes, 4, first, 2, 4)
        return disk_log.last_entry_on_disk(nodes.directory(0)) == last

    with contextlib.closing(WithFaultyDisk(tmp_path, 2)) as nodes:
        nodes.start(0)
        nodes.disk.begin(Fault("submit open-*", delay_ms=600_000))
        append(nodes, 2, LastEntry(), 2, 2)
        append(nodes, 3, first, 3)
        append(nodes, 4, first, 2, 4)
        nodes.disk.repair()

        asyncio.run(until(is_stored, "the third leader's entries on disk"))
        append(nodes, 4, last, commit=last.index)

        assert nodes.stop(0) == "stopped"
    assert disk_log.read(nodes.directory(0)).damage == ""
