"""Several real nodes: failover, handover, removal."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest

from clusters import dqlite_nodes
from clusters.dqlite_nodes import InProcess, Processes, until
from dbaccessor import errors
from dbaccessor.dqlite import node


def test_leader_removes_all_other_members_and_still_writes(nodes: InProcess):
    async def play() -> None:
        await nodes.grow(3)
        await nodes.wait_for_roles(3, 0)
        leader = await nodes.wait_for_leader()
        for index in {0, 1, 2} - {leader}:
            async with nodes.connect(leader) as connection:
                with pytest.raises(errors.Refused):
                    await dqlite_nodes.remove(connection, 4711)  # No member has this id.
                await dqlite_nodes.remove(connection, nodes.ids[index])
            await asyncio.to_thread(nodes.stop, index)
        assert [m.dqlite_id for m in await nodes.members()] == [nodes.ids[leader]]
        async with nodes.connect(leader) as connection:
            await connection.open_database("data")
            await connection.execute("CREATE TABLE t(a)")

    asyncio.run(play())


def test_leadership_is_transferred_to_the_voter_that_was_named(nodes: InProcess):
    async def play() -> None:
        await nodes.grow(3)
        await nodes.wait_for_roles(3, 0)
        leader = await nodes.wait_for_leader()
        heir = (leader + 1) % 3
        async with nodes.connect(leader) as connection:
            await connection.transfer(nodes.ids[heir])

        assert await nodes.wait_for_leader(other_than=leader) == heir

        async with nodes.connect(leader) as connection:
            with pytest.raises(errors.NotLeader):
                await connection.transfer(nodes.ids[leader])
            # A plain answer: the same connection goes on.
            assert await connection.leader() == (nodes.ids[heir], nodes.name(heir))

    asyncio.run(play())


def test_killed_leader_loses_no_acknowledged_write(three: Processes):
    async def play() -> None:
        await three.grow()
        await three.wait_for_roles(3, 0)
        leader = await three.wait_for_leader()
        async with three.connect(leader) as connection:
            await connection.open_database("data")
            await connection.execute("CREATE TABLE t(a INTEGER PRIMARY KEY)")
            for number in range(50):
                await connection.execute("INSERT INTO t VALUES(?)", (number,))

        three.kill(leader)
        killed = time.monotonic()
        heir = await three.wait_for_leader(other_than=leader)
        async with three.connect(heir) as connection:
            await connection.open_database("data")
            await connection.execute("INSERT INTO t VALUES(1000)")
            gap = time.monotonic() - killed
            rows = (await connection.query("SELECT a FROM t ORDER BY a")).rows

        assert rows == (*((number,) for number in range(50)), (1000,))
        # Elections take 0.15 to 0.3 s at this latency. Dqlite's own default would need 3 to 6.
        assert gap < 2.5
        three.start(leader)
        await three.wait_for_roles(3, 0)

    asyncio.run(play())


def test_requests_to_a_frozen_leader_time_out(three: Processes):
    async def play() -> None:
        await three.grow()
        await three.wait_for_roles(3, 0)
        leader = await three.wait_for_leader()
        async with three.connect(leader) as connection:
            await connection.open_database("data")
            await connection.execute("CREATE TABLE t(a)")
            three.freeze(leader)
            try:
                started = time.monotonic()
                with pytest.raises(errors.Indefinite, match="no response within"):
                    await connection.execute("INSERT INTO t VALUES(1)", deadline_seconds=0.3)
                assert time.monotonic() - started < 2
                assert not connection.usable
                with pytest.raises(errors.NotReady, match="closed"):
                    await connection.leader()
                await three.wait_for_leader(other_than=leader)
            finally:
                three.thaw(leader)

    asyncio.run(play())


def test_lost_quorum_raises_indefinite_for_requests_in_flight(nodes: InProcess):
    async def play() -> None:
        await nodes.grow(2)
        await nodes.wait_for_roles(2, 0)
        leader = await nodes.wait_for_leader()
        async with nodes.connect(leader) as connection:
            await connection.open_database("data")
            await connection.execute("CREATE TABLE t(a)")
            await asyncio.to_thread(nodes.stop, 1 - leader)
            with pytest.raises(errors.Indefinite) as caught:
                await connection.execute("INSERT INTO t VALUES(1)")
            assert caught.value.code == errors.LEADERSHIP_LOST
            assert not connection.usable
        async with nodes.connect(leader) as connection:
            assert await connection.leader() is None
            with pytest.raises(errors.NotLeader):
                await connection.open_database("data")
                await connection.query("SELECT 1")  # Older libraries open it, and say so only now.
            with pytest.raises(errors.NotLeader):
                await dqlite_nodes.add(connection, node.new_id(), "controller-9-9")

    asyncio.run(play())


def test_libuv_has_a_pool_of_64_threads(three: Processes):
    """libuv creates its pool on first use."""

    async def play() -> None:
        del three.ids[2]
        await three.grow()

        async def has_threads() -> bool:
            return len(list(Path(f"/proc/{three.children[0].pid}/task").iterdir())) > 64

        await until(has_threads, "a pool of 64 threads")

    asyncio.run(play())
