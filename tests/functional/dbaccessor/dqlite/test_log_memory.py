"""A member's memory use depends on the size of its data, not on how much was written."""

import asyncio
import contextlib
from pathlib import Path

import pytest

import dbaccessor
from clusters import dqlite_nodes
from clusters.faulty_node import WithFaultyDisk
from clusters.served_members import Served
from dbaccessor.dqlite.protocol.connection import Role
from dbaccessor.dqlite.raft import disk_log, file_format, new_log
from dbaccessor.dqlite.raft.file_format import Listing
from injection.faulty_disk import Fault
from system.memory_limit import peak_mib, reset_peak

pytestmark = pytest.mark.long

DATA_MIB = 150


def test_repeatedly_rewriting_all_data_stays_within_the_documented_memory(tmp_path):
    with Served(tmp_path) as members, contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        db = dbaccessor.connect(**members.outside, autocommit=True, wait_seconds=60)
        db.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, content BLOB)")

        for number in range(10 * DATA_MIB):
            db.execute("REPLACE INTO t VALUES (?, randomblob(1 << 20))", [number % DATA_MIB])

        assert max(peak_mib(process.pid) for process in members._processes.values()) < 3 * DATA_MIB + 512


async def rewrite(nodes, leader, *, mib, times):
    async with nodes.connect(leader, 60) as connection:
        await connection.open_database("data")
        await connection.execute("CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, content)")
        for _ in range(times):
            await connection.execute("REPLACE INTO t VALUES (1, randomblob(?))", [mib << 20])


def resident_mib(pid):
    """Return the process's current resident memory, and reset its peak."""
    reset_peak(pid)
    return peak_mib(pid)


def test_large_transactions_leave_a_short_log_that_reaches_back_to_the_previous_snapshot(tmp_path):
    async def play():
        await nodes.grow()
        pid = nodes.children[0].pid
        empty_mib = resident_mib(pid)
        await rewrite(nodes, 0, mib=50, times=1)
        # The data, the entry and its segment's buffer stay, but not the WAL.
        assert resident_mib(pid) - empty_mib < 3 * 50 + 30
        for _ in range(8):
            await rewrite(nodes, 0, mib=50, times=1)
            await dqlite_nodes.until(has_no_snapshot_to_finish, "the snapshot's end")

        async def has_freed_the_rest():
            """The database has room for two values, and the log for two entries."""
            return resident_mib(pid) - empty_mib < 8 * 50

        # The node shortens its log after the snapshot's files are complete.
        await dqlite_nodes.until(has_freed_the_rest, "a short log")

    async def has_no_snapshot_to_finish():
        return not file_format.unfinished_snapshot(nodes.directory(0))

    with contextlib.closing(dqlite_nodes.Processes(tmp_path, 1)) as nodes:
        asyncio.run(play())
        nodes.stop(0)

    listing = Listing.of(nodes.directory(0))
    previous_index = listing.snapshots[1][1]
    assert previous_index - 2 <= listing.closed[0][0] <= previous_index + 1


@pytest.mark.needs("cc")
@pytest.mark.parametrize("fault", ["reads nothing", "stores nothing"])
def test_stalled_follower_fills_no_node_and_catches_up(tmp_path, fault):
    async def play():
        await nodes.grow()
        await nodes.wait_for_equal_logs()
        async with nodes.connect(0, 60) as connection:
            await connection.transfer(nodes.ids[1])
        leader = await nodes.wait_for_leader(other_than=0)
        await rewrite(nodes, leader, mib=2, times=1)
        await nodes.wait_for_equal_logs()
        before_mib = {child.pid: resident_mib(child.pid) for child in nodes.children.values()}
        if fault == "reads nothing":
            nodes.freeze(0)
        else:
            nodes.disk.begin(Fault("allocate *", delay_ms=600_000))

        await rewrite(nodes, leader, mib=2, times=200)

        assert max(peak_mib(pid) - mib for pid, mib in before_mib.items()) < 250
        last = disk_log.last_entry_on_disk(nodes.directory(leader))

        async def has_caught_up():
            return disk_log.last_entry_on_disk(nodes.directory(0)) >= last

        assert not await has_caught_up()
        nodes.thaw(0)
        nodes.disk.repair()
        await dqlite_nodes.until(has_caught_up, "the follower's return", 90)

    with contextlib.closing(WithFaultyDisk(tmp_path, 3)) as nodes:
        nodes.latency_ms = 200
        asyncio.run(play())


def test_leader_whose_log_ends_with_its_snapshot_loads_that_once_for_a_follower(tmp_path):
    async def wait_for_snapshot(n):
        async def index():
            return Listing.of(nodes.directory(n)).snapshot[1]

        return await dqlite_nodes.until(index, f"a snapshot of node {n}", 90)

    async def play():
        async with nodes.connect(0) as leader:
            await dqlite_nodes.add(leader, nodes.ids[1], nodes.name(1))
            await dqlite_nodes.assign(leader, nodes.ids[1], Role.STANDBY)
        await rewrite(nodes, 0, mib=80, times=1)
        assert await wait_for_snapshot(0) == Listing.of(nodes.directory(0)).closed[-1][1]
        # A restart drops the queued entry, which the follower could take instead.
        nodes.kill(0)
        nodes.start(0)
        before_mib = resident_mib(nodes.children[0].pid)

        nodes.start(1)

        await wait_for_snapshot(1)
        assert peak_mib(nodes.children[0].pid) - before_mib < 120

    with contextlib.closing(dqlite_nodes.Processes(tmp_path, 2)) as nodes:
        nodes.directory(0).mkdir()
        new_log.write(nodes.directory(0), nodes.ids[0], nodes.name(0))
        nodes.start(0)
        asyncio.run(play())


def read_bytes(pid):
    return int(Path(f"/proc/{pid}/io").read_text().split()[1])


@pytest.mark.needs("cc")
def test_snapshot_that_a_busy_follower_drops_is_sent_again_before_its_timeout(tmp_path):
    async def play():
        async with nodes.connect(1) as leader:
            await dqlite_nodes.add(leader, nodes.ids[0], nodes.name(0))
            await dqlite_nodes.assign(leader, nodes.ids[0], Role.STANDBY)
        nodes.disk.begin(Fault("rename *snapshot*", delay_ms=600_000))
        await rewrite(nodes, 1, mib=2, times=36)
        await dqlite_nodes.until(is_busy, "the follower's own snapshot")
        nodes.freeze(0)
        await rewrite(nodes, 1, mib=2, times=90)
        before_bytes = read_bytes(nodes.children[1].pid)
        snapshot = nodes.directory(1) / Listing.of(nodes.directory(1)).snapshot[3]

        async def has_loaded_it_again():
            return read_bytes(nodes.children[1].pid) - before_bytes >= 2 * snapshot.stat().st_size

        nodes.thaw(0)
        await dqlite_nodes.until(has_loaded_it_again, "a second attempt", 20)
        nodes.disk.repair()
        await nodes.wait_for_equal_logs()

    async def is_busy():
        return nodes.disk.hits

    with contextlib.closing(WithFaultyDisk(tmp_path, 2)) as nodes:
        nodes.directory(1).mkdir()
        new_log.write(nodes.directory(1), nodes.ids[1], nodes.name(1))
        nodes.start(0)
        nodes.start(1)
        asyncio.run(play())
