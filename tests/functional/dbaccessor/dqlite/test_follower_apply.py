"""The engine applies entries without opening a connection, and ends up with the same data."""

import asyncio
import contextlib
import random
import sqlite3

import pytest

from clusters.dqlite_nodes import until
from dbaccessor.dqlite import native

# Nodes elect no other leader while the machine is busy.
CALM = {"latency_ms": 100}


@contextlib.asynccontextmanager
async def opened(nodes, index):
    async with nodes.connect(index, 30) as connection:
        await connection.open_database("main")
        yield connection


async def hand_over(nodes, old, new):
    async def leads():
        if await nodes.leader() == old:
            async with nodes.connect(old) as connection:
                await connection.transfer(nodes.ids[new])
        return await nodes.leader() == new

    await until(leads, f"node {new} leading")


def test_followers_open_a_connection_only_around_a_checkpoint(nodes):
    async def play():
        await nodes.grow(3, **CALM)
        async with opened(nodes, 0) as connection:
            await connection.execute("CREATE TABLE t (x)")
            before = native.load().guards.openings
            for _ in range(100):  # About 4,300 frames, and a checkpoint is due after 1,000.
                await connection.execute("INSERT INTO t VALUES (zeroblob(40 * 4096))")
            await nodes.wait_for_equal_logs()
        return native.load().guards.openings - before

    # Each follower opens one for a checkpoint, and one for the entry after it. Unpatched, there are 200.
    assert 12 <= asyncio.run(play()) <= 30


@pytest.mark.parametrize("rounds", [4, pytest.param(150, marks=pytest.mark.long)])
def test_each_follower_has_every_row_and_table_when_it_takes_over(nodes, rounds):
    """A former leader has a valid wal-index. Unless the entries invalidate it, the node serves its old rows again."""
    chance = random.Random(rounds)

    async def play(model):
        await nodes.grow(3, **CALM)
        for turn in range(rounds):
            async with opened(nodes, turn % 3) as connection:
                if turn:
                    assert list((await connection.query("PRAGMA integrity_check")).rows) == [("ok",)]
                    for sql in ("SELECT * FROM t0 ORDER BY id", "SELECT sql FROM sqlite_schema ORDER BY name"):
                        assert list((await connection.query(sql)).rows) == model.execute(sql).fetchall()
                writes = [(f"CREATE TABLE t{turn} (id INTEGER PRIMARY KEY, x)", ())]
                for _ in range(15):
                    size = chance.choice((10, 5000) if turn < 3 else (10, 5000, 5000, 400_000))
                    writes.append(("REPLACE INTO t0 VALUES (?, ?)", (chance.randrange(20), chance.randbytes(size))))
                for write in writes:
                    await connection.execute(*write)
                    model.execute(*write)
            await hand_over(nodes, turn % 3, (turn + 1) % 3)

    with contextlib.closing(sqlite3.connect(":memory:")) as model:
        asyncio.run(play(model))
