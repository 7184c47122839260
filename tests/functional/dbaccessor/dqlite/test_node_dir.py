"""The log as read from a node's files, compared with what libdqlite reports."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path

import pytest

from clusters.dqlite_nodes import InProcess, until
from dbaccessor.dqlite import node
from dbaccessor.dqlite.raft import disk_log, membership

# Beyond the 1024 to 1280 entries after which a node takes a snapshot and throws old segments away.
WRITES = 1300
# Each writes into a database of its own, so that entries reach the disk together.
WRITERS = 10
AT_ONCE = 50


@pytest.mark.parametrize("writes", [0, 1, 100, WRITES])
def test_last_entry_on_disk_of_running_node_matches_libdqlite(nodes: InProcess, writes: int):
    directory = nodes.directory(0)

    async def play() -> disk_log.LastEntry:
        await asyncio.to_thread(nodes.found)
        await nodes.wait_for_leader()
        seen = [disk_log.last_entry_on_disk(directory).index]
        async with contextlib.AsyncExitStack() as stack:
            connections = [await stack.enter_async_context(nodes.connect(0)) for _ in range(WRITERS)]
            for name, connection in enumerate(connections):
                await connection.open_database(f"data{name}")
                await connection.execute("CREATE TABLE t(a INTEGER PRIMARY KEY, b)")
            before = disk_log.last_entry_on_disk(directory).index
            for first in range(0, writes, AT_ONCE):
                numbers = range(first, min(first + AT_ONCE, writes))
                insert = "INSERT INTO t(b) VALUES(?)"
                await asyncio.gather(*(connections[n % WRITERS].execute(insert, ("x" * (n % 4000),)) for n in numbers))
                # An acknowledged entry is on the disk of the only voter.
                assert disk_log.last_entry_on_disk(directory).index >= before + len(numbers) + first
                seen.append(disk_log.last_entry_on_disk(directory).index)
            if writes == WRITES:
                await until(snapshot_is_there, "a snapshot")
        assert seen == sorted(seen)
        return disk_log.last_entry_on_disk(directory)

    async def snapshot_is_there() -> bool:
        return any(directory.glob("snapshot-*.meta"))

    live = asyncio.run(play())
    has_snapshot = any(file.name.startswith("snapshot-") for file in directory.iterdir())
    nodes.stop(0)

    stopped = disk_log.last_entry_on_disk(directory)
    told = node.last_entry(directory, nodes.ids[0], nodes.name(0))
    assert live == stopped == told
    assert told.index >= writes + 2
    assert has_snapshot == (writes == WRITES)
    assert tuple(membership.roles(directory)) == (nodes.name(0),)
    if has_snapshot:  # It tells the members too, once the library has deleted the segment with their last change.
        for segment in directory.glob("0*-*"):
            segment.unlink()
        assert tuple(membership.roles(directory)) == (nodes.name(0),)


def test_last_entry_of_a_live_directory_copy_matches_libdqlite(nodes: InProcess, tmp_path: Path):
    copies = [tmp_path / f"copy-{number}" for number in range(5)]

    async def play() -> None:
        await asyncio.to_thread(nodes.found)
        await nodes.wait_for_leader()
        async with nodes.connect(0) as connection:
            await connection.open_database("data")
            await connection.execute("CREATE TABLE t(a)")
            for copy in copies:
                writing = asyncio.gather(*(connection.execute("INSERT INTO t VALUES(1)") for _ in range(30)))
                await asyncio.to_thread(shutil.copytree, nodes.directory(0), copy)
                await writing

    asyncio.run(play())
    read = [disk_log.last_entry_on_disk(copy) for copy in copies]
    told = [node.last_entry(copy, nodes.ids[0], nodes.name(0)) for copy in copies]
    # The library has closed by now what the copies held open; that must not matter either.
    again = [disk_log.last_entry_on_disk(copy) for copy in copies]
    assert read == told == again == sorted(read)
    assert read[0] < read[-1]


def test_follower_logs_on_disk_hold_all_acknowledged_entries(nodes: InProcess):
    async def play() -> None:
        await nodes.grow(3)
        await nodes.wait_for_roles(3, 0)
        async with nodes.connect(await nodes.wait_for_leader()) as connection:
            await connection.open_database("data")
            await connection.execute("CREATE TABLE t(a)")
            for _ in range(50):
                await connection.execute("INSERT INTO t VALUES(1)")
        for index in range(3):
            await asyncio.to_thread(nodes.stop, index)

    asyncio.run(play())
    told = [node.last_entry(nodes.directory(i), nodes.ids[i], nodes.name(i)) for i in range(3)]
    read = [disk_log.last_entry_on_disk(nodes.directory(i)).index for i in range(3)]
    assert read == [entry.index for entry in told]
    assert sorted(read)[1] >= 50
    logged = [sorted(membership.roles(nodes.directory(i))) for i in range(3)]
    assert logged == [sorted(map(nodes.name, range(3)))] * 3
