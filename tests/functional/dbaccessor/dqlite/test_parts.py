"""A transaction that is replicated in parts commits completely or not at all, on every node and for every reader."""

import asyncio
import contextlib
import errno
import hashlib
import os
import random
import shutil
import sqlite3
import tempfile
import time
from pathlib import Path

import pytest

from clusters import dqlite_nodes, parts
from clusters.wire_link import WireLink
from dbaccessor import errors
from dbaccessor.backup import log_content
from dbaccessor.dqlite import node
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.file_format import Listing
from injection import faulty_disk
from injection.failing_malloc import FailingMalloc

PAGE = 4096
MIB = 1 << 20
CREATE = "CREATE TABLE t (id INTEGER PRIMARY KEY, generation, content)"
# Each row fills a page, and differs from its neighbours and from its earlier versions.
CONTENT = "printf('%d/%d/%.*c', id, {generation}, 3900, 'x')"
REWRITE = f"""WITH RECURSIVE n (id) AS (VALUES (1) UNION ALL SELECT id + 1 FROM n WHERE id < ?2)
REPLACE INTO t SELECT id, ?1, {CONTENT.format(generation="?1")} FROM n"""
SUMMARY = f"SELECT generation, count(*), min(content = {CONTENT.format(generation='generation')}) FROM t GROUP BY 1"
SEEDS = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "").split()]


@contextlib.contextmanager
def cluster(root, count, split_bytes=4 * PAGE, environment=()):
    with contextlib.closing(dqlite_nodes.Processes(root, count)) as nodes:
        nodes.latency_ms = 30
        nodes.split_bytes = split_bytes
        nodes.environment = dict(environment)
        asyncio.run(nodes.grow())
        asyncio.run(nodes.wait_for_equal_logs())
        for database in ("main", "other"):
            run(nodes, CREATE, database=database)
        yield nodes


def leader(nodes):
    return asyncio.run(nodes.wait_for_leader())


def until(condition, what):
    deadline = time.monotonic() + dqlite_nodes.DEADLINE_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.005)
    return result


def run(nodes, sql, *parameters, database="main"):
    """Run an idempotent statement on whichever node leads. Return its rows if it is a query."""

    def attempt():
        with contextlib.suppress(OSError), WireLink(nodes.ports[leader(nodes)], None) as link:
            link.open(database)
            response = link.query(sql, *parameters) if sql.startswith("SELECT") else link.execute(sql, *parameters)
            return [response] if isinstance(response, list | wire.Result) else None

    return until(attempt, sql)[0]


def begin_rewrite(nodes, generation, rows, database="main"):
    link = WireLink(nodes.ports[leader(nodes)], database)
    link.send(RequestType.EXEC_SQL, 0, REWRITE, parameters=(generation, rows))
    return link


def wait_for_parts(nodes, index, count):
    until(lambda: parts.count_pending(nodes.directory(index)) >= count, f"{count} pending parts on node {index}")


def assert_same_pages(nodes, databases=("main", "other")):
    """Compare the pages in the memory of every node with each other, and with those that Python reads from its log."""

    def digests():
        distinct = set()
        for index in nodes.running:
            with WireLink(nodes.ports[index], None) as link, tempfile.TemporaryDirectory() as folder:
                distinct.add(tuple(hashlib.sha256(link.dump(name)).digest() for name in databases))
                try:
                    files = log_content.write_newest(nodes.directory(index), Path(folder))
                except OSError:  # The node has just renamed a file.
                    return set()
                distinct.add(tuple(hashlib.sha256(files[name].read_bytes()).digest() for name in databases))
        return distinct

    until(lambda: len(digests()) == 1, "equal pages")
    for name in databases:
        with WireLink(nodes.ports[leader(nodes)], None) as link, contextlib.closing(sqlite3.connect(":memory:")) as db:
            content = bytearray(link.dump(name))
            content[18:20] = b"\1\1"  # A database in memory cannot have a WAL.
            db.deserialize(content)
            assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


def snapshot_index(nodes, index):
    return Listing.of(nodes.directory(index)).snapshot[1]


def test_other_databases_commit_between_the_parts_and_readers_see_none_of_them(tmp_path):
    with cluster(tmp_path, 3) as nodes:
        run(nodes, REWRITE, 1, 1)
        with begin_rewrite(nodes, 2, 600) as link:
            wait_for_parts(nodes, leader(nodes), 1)
            run(nodes, REWRITE, 1, 1, database="other")
            assert run(nodes, SUMMARY) == [(1, 1, 1)]
            assert parts.count_pending(nodes.directory(leader(nodes))) > 0, "the transaction was too short"
            assert isinstance(link.receive(), wire.Result)

        assert run(nodes, SUMMARY) == [(2, 600, 1)]
        assert_same_pages(nodes)


def test_only_a_transaction_above_the_threshold_is_split(tmp_path):
    with cluster(tmp_path, 1, split_bytes=16 * PAGE) as nodes:
        before = len(parts.in_log(nodes.directory(0)))
        run(nodes, REWRITE, 1, 14)  # With the first page and the table's root, that makes 16 pages.
        run(nodes, REWRITE, 1, 15, database="other")

        entries = [frames[:3] for frames in parts.in_log(nodes.directory(0))[before:]]

    assert entries == [("main", 0, True), *(("other", part, part == 5) for part in range(1, 6))]


@pytest.mark.parametrize("is_recovered", [False, True], ids=["restart", "forced recovery"])
def test_a_log_that_ends_at_any_part_has_all_or_nothing(tmp_path, is_recovered):
    with cluster(tmp_path, 1, split_bytes=8 * PAGE) as nodes:
        run(nodes, REWRITE, 1, 1)
        run(nodes, REWRITE, 2, 8)
        nodes.kill(0)
        directory = nodes.directory(0)
        whole_log = shutil.copytree(directory, tmp_path / "whole")
        entries = [frames for frames in parts.in_log(directory) if frames.part]
        assert len(entries) >= 4

        for last in entries:
            shutil.rmtree(directory)
            shutil.copytree(whole_log, directory)
            os.truncate(last.segment, last.end)
            if is_recovered:
                node.recover(directory, nodes.ids[0], nodes.name(0))
            nodes.start(0)

            assert run(nodes, SUMMARY) == [(2, 8, 1) if last.is_commit else (1, 1, 1)]
            assert_same_pages(nodes)
            run(nodes, REWRITE, 3, 12)
            assert run(nodes, SUMMARY) == [(3, 12, 1)]
            assert_same_pages(nodes)
            nodes.kill(0)


def test_a_node_never_passes_a_missing_part(tmp_path):
    with cluster(tmp_path, 1, split_bytes=8 * PAGE) as nodes:
        run(nodes, REWRITE, 1, 8)
        nodes.kill(0)
        first, second, *_ = [frames for frames in parts.in_log(nodes.directory(0)) if frames.part]
        content = first.segment.read_bytes()
        first.segment.write_bytes(content[: first.end] + content[second.end :])

        with pytest.raises(errors.DbAccessorError, match="raft_start"):
            node.Node(
                nodes.ids[0], nodes.name(0), nodes.directory(0), bind_address="@parts", connect=int, latency_ms=10
            ).start()


def kill_leader(nodes, index, _link):
    nodes.kill(index)
    leader(nodes)
    nodes.start(index)


def kill_all(nodes, _index, _link):
    for index in range(3):
        nodes.kill(index)
    for index in range(3):
        nodes.start(index)


def depose_leader(nodes, index, _link):
    nodes.freeze(index)
    nodes.running.remove(index)
    run(nodes, REWRITE, 1, 1, database="other")
    nodes.thaw(index)
    nodes.running.add(index)


def hand_over(nodes, index, _link):
    with WireLink(nodes.ports[index], None) as link:
        link.send(RequestType.TRANSFER, nodes.ids[(index + 1) % 3])
        link.receive()


def restart_follower(nodes, index, _link):
    nodes.kill(follower := (index + 1) % 3)
    nodes.start(follower)


def drop_client(_nodes, _index, link):
    link.stream.close()


FAULTS = (kill_leader, kill_all, depose_leader, hand_over, restart_follower, drop_client)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", SEEDS or [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 8))])
def test_a_fault_at_a_random_part_leaves_all_or_nothing(tmp_path, seed):
    choose = random.Random(seed)
    rows = 120
    with cluster(tmp_path, 3) as nodes:
        run(nodes, REWRITE, stored := 0, rows)
        for generation, fault in enumerate(choose.sample(FAULTS, len(FAULTS)), 1):
            assert_same_pages(nodes)
            index = leader(nodes)
            # Half of the faults come at the end, where the outcome is in doubt.
            target = disk_log.last_entry_on_disk(nodes.directory(index)).index
            target += choose.choice([choose.randint(1, rows), rows - choose.randrange(3)])
            with begin_rewrite(nodes, generation, rows) as link:
                while (last := disk_log.last_entry_on_disk(nodes.directory(index))) is None or last.index < target:
                    assert nodes.children[index].poll() is None
                    if link.has_response():
                        break
                fault(nodes, index, link)
                response = None
                with contextlib.suppress(OSError):
                    response = link.receive()

            run(nodes, "DELETE FROM t WHERE id < 0")  # This waits for the write lock.
            possible = {stored, generation}
            if isinstance(response, wire.Result):
                possible = {generation}
            elif response is not None and response.code == errors.NOT_LEADER:
                possible = {stored}
            ((stored, *rest),) = run(nodes, SUMMARY)
            assert (stored in possible, rest) == (True, [rows, 1]), (fault.__name__, response, stored)
        assert_same_pages(nodes)


def test_large_transactions_take_turns_and_fail_definitely_when_the_leader_steps_down(tmp_path):
    with cluster(tmp_path, 3) as nodes:
        index = leader(nodes)
        with begin_rewrite(nodes, 1, 200) as first, begin_rewrite(nodes, 1, 200, "other") as second:
            assert [type(link.receive()) for link in (first, second)] == [wire.Result] * 2
        databases = [frames.database for frames in parts.in_log(nodes.directory(index)) if frames.part > 2]
        assert databases in (sorted(databases), sorted(databases, reverse=True))

        followers = {0, 1, 2} - {index}
        with begin_rewrite(nodes, 2, 5000) as first:
            wait_for_parts(nodes, index, 1)
            with begin_rewrite(nodes, 2, 200, "other") as second, WireLink(nodes.ports[index], "other") as third:
                until(lambda: errors.BEING_REPLICATED in str(third.execute("DELETE FROM t WHERE id < 0")), "its turn")
                for follower in followers:
                    nodes.freeze(follower)
                assert [link.receive().code for link in (first, second)] == [errors.NOT_LEADER] * 2
        for follower in followers:
            nodes.thaw(follower)

        assert [run(nodes, SUMMARY, database=name) for name in ("main", "other")] == [[(1, 200, 1)]] * 2
        assert_same_pages(nodes)


def test_a_medium_transaction_does_not_wait_for_its_turn_and_makes_the_parts_grow(tmp_path):
    with cluster(tmp_path, 1, split_bytes=8 * PAGE) as nodes, begin_rewrite(nodes, 1, 6000) as link:
        wait_for_parts(nodes, 0, 1)
        with WireLink(nodes.ports[0], "other") as other:
            for generation in range(6000):
                other.run(REWRITE, generation, 12)
                if link.has_response():
                    break

        assert isinstance(link.receive(), wire.Result)
        assert generation > 10, "the other transactions have waited"
        assert max(frames.part for frames in parts.in_log(nodes.directory(0))) < 3000, "no part has grown"
        assert run(nodes, SUMMARY) == [(1, 6000, 1)]
        assert_same_pages(nodes)


def test_no_snapshot_is_taken_while_parts_are_pending_and_any_later_commit_discards_them(tmp_path):
    with cluster(tmp_path, 1) as nodes:
        with begin_rewrite(nodes, 1, 6000):
            wait_for_parts(nodes, 0, 1500)  # A snapshot is due after 1,024 entries.
            nodes.kill(0)
        nodes.start(0)
        assert run(nodes, SUMMARY) == []
        assert snapshot_index(nodes, 0) < 10

        run(nodes, "INSERT INTO t (id) VALUES (1) ON CONFLICT DO NOTHING", database="other")

        until(lambda: snapshot_index(nodes, 0) > 1500, "a snapshot")
        assert_same_pages(nodes)
        nodes.kill(0)
        nodes.start(0)
        assert run(nodes, SUMMARY) == []


@pytest.mark.long
def test_a_follower_takes_a_snapshot_between_two_transactions_that_it_receives_at_once(tmp_path):
    with cluster(tmp_path, 3, split_bytes=16 * PAGE) as nodes:
        index = leader(nodes)
        slow = (index + 1) % 3
        with begin_rewrite(nodes, 1, 12_000) as first:
            wait_for_parts(nodes, slow, 1100)  # A snapshot is due after 1,024 entries.
            nodes.freeze(slow)  # Once 8 MiB wait for it, the leader sends the rest in one message.
            with begin_rewrite(nodes, 1, 20_000, "other") as second:
                assert isinstance(first.receive(), wire.Result)
                until(lambda: parts.count_pending(nodes.directory(index), "other") > 10, "the second transaction")
                nodes.thaw(slow)
                nodes.kill((index + 2) % 3)

                until(lambda: snapshot_index(nodes, slow) > 1100, "a snapshot")

                assert snapshot_index(nodes, slow) < 4000
                second.receive()
        run(nodes, REWRITE, 2, 400)
        assert_same_pages(nodes)


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_follower_with_pending_parts_installs_a_snapshot_while_others_are_pending(tmp_path):
    with cluster(tmp_path, 3, split_bytes=64 * PAGE) as nodes:
        index = leader(nodes)
        follower = (index + 1) % 3
        with begin_rewrite(nodes, 1, 4000) as link:
            wait_for_parts(nodes, follower, 20)
            nodes.kill(follower)
            assert isinstance(link.receive(), wire.Result)
        last_index = disk_log.last_entry_on_disk(nodes.directory(follower)).index
        for generation in range(2, 40):
            run(nodes, REWRITE, generation, 4000)
            if Listing.of(nodes.directory(index)).closed[0][0] > last_index + 1:
                break

        with begin_rewrite(nodes, 50, 20_000) as link:
            wait_for_parts(nodes, index, 1)
            nodes.start(follower)
            assert isinstance(link.receive(), wire.Result)

        assert_same_pages(nodes)
        assert Listing.of(nodes.directory(follower)).closed[0][0] > last_index
        assert run(nodes, SUMMARY) == [(50, 20_000, 1)]


@pytest.mark.long
@pytest.mark.needs("cc")
@pytest.mark.parametrize("seed", range(4))
def test_a_lack_of_memory_during_the_parts_leaves_all_or_nothing(tmp_path, seed):
    malloc = FailingMalloc(tmp_path)
    with cluster(tmp_path, 3, environment=malloc.environment) as nodes:
        run(nodes, REWRITE, 1, 200)
        with begin_rewrite(nodes, 2, 200) as link:
            index = leader(nodes)
            until(lambda: parts.count_pending(nodes.directory(index)) > 50 * seed, "parts")
            with malloc.failing(), contextlib.suppress(OSError):
                link.stream.settimeout(2)
                assert not isinstance(link.receive(), wire.Result), "no allocation has failed"
        kill_all(nodes, 0, None)

        assert run(nodes, SUMMARY) in ([(1, 200, 1)], [(2, 200, 1)])
        assert_same_pages(nodes)


@pytest.mark.long
@pytest.mark.needs("cc")
@pytest.mark.parametrize("count", [1, 3])
def test_a_full_disk_on_the_leader_at_any_write_leaves_all_or_nothing(tmp_path, count):
    library = faulty_disk.compile_library(tmp_path)
    for skip in range(30):
        disk = faulty_disk.FaultyDisk(library, root := tmp_path / str(skip))
        with cluster(root, count, split_bytes=8 * PAGE, environment=disk.environment) as nodes:
            run(nodes, REWRITE, 1, 1)
            assert leader(nodes) == 0
            disk.begin(faulty_disk.Fault("submit *node-0/open-*", error=errno.ENOSPC, skip=skip))
            with begin_rewrite(nodes, 2, 8) as link:
                is_committed = isinstance(link.receive(), wire.Result)
            disk.repair()
            assert nodes.children[0].poll() is None
            nodes.kill(0)
            nodes.start(0)

            assert run(nodes, SUMMARY) in ([[(2, 8, 1)]] if is_committed else [[(1, 1, 1)], [(2, 8, 1)]])
            run(nodes, REWRITE, 3, 12)
            assert_same_pages(nodes)
        if not disk.hits:
            break
    assert 1 < skip < 29


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_transaction_is_rolled_back_if_the_others_write_too_much_meanwhile(tmp_path):
    with cluster(tmp_path, 1, split_bytes=MIB) as nodes, contextlib.ExitStack() as stack:
        others = [stack.enter_context(WireLink(nodes.ports[0], f"other-{n}")) for n in range(24)]
        for other in others:
            other.run(CREATE)
        with begin_rewrite(nodes, 1, 28_000) as link:
            wait_for_parts(nodes, 0, 1)
            for generation in range(100):
                for other in others:
                    other.send(RequestType.EXEC_SQL, 0, REWRITE, parameters=(generation, 500))
                assert {type(other.receive()) for other in others} == {wire.Result}
                if link.has_response():
                    break
            failure = link.receive()

        assert (failure.code, "other databases wrote too much" in failure.message) == (errors.INTERRUPT, True)
        assert run(nodes, SUMMARY) == []
        assert_same_pages(nodes)
