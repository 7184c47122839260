"""Transactions of several MiB, whose entries the engine writes in its thread pool and applies without a second copy."""

import asyncio
import contextlib
import hashlib
import os
import random
import time

import pytest

from clusters import dqlite_nodes
from clusters.wire_link import WireLink
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.dqlite.raft import disk_log
from scenarios import slow_link

MIB = 1 << 20
CREATE = "CREATE TABLE t (id INTEGER PRIMARY KEY, content BLOB)"


@pytest.fixture
def nodes(tmp_path):
    with contextlib.closing(dqlite_nodes.Processes(tmp_path, 3)) as nodes:
        nodes.latency_ms = 60
        asyncio.run(nodes.grow())
        asyncio.run(nodes.wait_for_equal_logs())
        yield nodes


def connect_to_leader(nodes):
    return WireLink(nodes.ports[asyncio.run(nodes.wait_for_leader())])


def digests(link):
    assert link.query("PRAGMA integrity_check") == [("ok",)]
    return [hashlib.sha256(content).digest() for (content,) in link.query("SELECT content FROM t ORDER BY id")]


def test_large_transactions_are_intact_on_the_leader_on_a_follower_and_after_a_restart(nodes):
    values = [random.Random(seed).randbytes(5 * MIB) for seed in range(3)]
    with connect_to_leader(nodes) as writer, connect_to_leader(nodes) as reader:
        writer.run(CREATE)
        writer.run("INSERT INTO t VALUES (1, ?)", values[0])
        # An open read postpones the checkpoint, which then finds several frames for each new page.
        reader.run("BEGIN")
        assert digests(reader) == [hashlib.sha256(values[0]).digest()]
        writer.run("INSERT INTO t VALUES (2, ?)", values[1])
        writer.run("UPDATE t SET content = ? WHERE id = 2", values[2])
        assert digests(reader) == [hashlib.sha256(values[0]).digest()]
        reader.run("COMMIT")
        writer.run("UPDATE t SET content = ? WHERE id = 1", values[1])
        expected = [hashlib.sha256(value).digest() for value in values[1:]]
        assert digests(writer) == expected

    nodes.kill(0)
    with connect_to_leader(nodes) as link:
        assert digests(link) == expected

    for index in (1, 2):
        nodes.kill(index)
        nodes.start(index)
    with connect_to_leader(nodes) as link:
        assert digests(link) == expected


def test_client_that_disconnects_during_a_large_commit_leaves_all_or_nothing(nodes):
    with connect_to_leader(nodes) as observer:
        observer.run(CREATE)
        for attempt in range(12):
            with connect_to_leader(nodes) as link:
                link.run("BEGIN")
                link.run("REPLACE INTO t VALUES (1, zeroblob(? + ?))", 4 * MIB, attempt)
                link.run("REPLACE INTO t VALUES (2, zeroblob(?))", attempt)
                link.send(RequestType.EXEC_SQL, 0, "COMMIT")
                time.sleep(attempt / 400)  # Disconnect at a different stage of the commit each time.

            # This waits for the abandoned transaction, and proves that its lock is released.
            observer.run("REPLACE INTO t VALUES (3, x'')")
            sizes = [size for (size,) in observer.query("SELECT length(content) FROM t WHERE id < 3 ORDER BY id")]
            assert sizes == [] or sizes[0] - sizes[1] == 4 * MIB
        assert observer.query("PRAGMA integrity_check") == [("ok",)]


@pytest.mark.parametrize("delay_seconds", [0.02, pytest.param(0.06, marks=pytest.mark.long)])
def test_node_stops_cleanly_during_a_large_commit(tmp_path, delay_seconds):
    with contextlib.closing(dqlite_nodes.Processes(tmp_path, 1)) as nodes:
        asyncio.run(nodes.grow())
        with connect_to_leader(nodes) as link:
            link.run(CREATE)
            link.run("BEGIN")
            link.run("INSERT INTO t VALUES (1, zeroblob(?))", 16 * MIB)
            link.send(RequestType.EXEC_SQL, 0, "COMMIT")
            time.sleep(delay_seconds)  # Stop in the middle of the commit.
            assert nodes.stop(0) == "stopped"

        nodes.kill(0)
        nodes.start(0)
        with connect_to_leader(nodes) as link:
            assert digests(link) in ([], [hashlib.sha256(bytes(16 * MIB)).digest()])


@pytest.mark.long
def test_nodes_that_share_one_core_commit_100_mib_without_an_election(nodes):
    core = min(os.sched_getaffinity(0))
    for process in nodes.children.values():
        for thread in os.listdir(f"/proc/{process.pid}/task"):
            os.sched_setaffinity(int(thread), {core})
    first_term = disk_log.stored_term(nodes.directory(0))

    with connect_to_leader(nodes) as link:
        link.run(CREATE)
        for _ in range(3):
            link.run(slow_link.INSERT_MIB, 100)
        link.run("DELETE FROM t WHERE id = 1")

    assert disk_log.stored_term(nodes.directory(0)) == first_term
