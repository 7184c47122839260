"""A deposed leader's uncommitted writes are in no member's database, not even in its own after it is re-elected."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time

import pytest

from clusters.loopback import Cluster
from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.state.reading import DATA

# SQLite needs half a page for each row.
_ROWS = (
    "INSERT OR REPLACE INTO big (id, pad)"
    " WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 1000)"
    " SELECT 1000 * ? + i, randomblob(2000) FROM s"
)


async def leader_of(cluster: Cluster) -> Connection:
    return await cluster.connector(0, 1, 2).to_leader(deadline=asyncio.get_running_loop().time() + 20)


async def fill(cluster: Cluster, thousands: int) -> None:
    """Insert rows. On a busy machine the leader may be lost partway through, so this is safe to repeat."""
    with contextlib.closing(await leader_of(cluster)) as connection:
        await connection.open_database("large")
        await connection.execute("CREATE TABLE IF NOT EXISTS big (id INTEGER NOT NULL PRIMARY KEY, pad BLOB NOT NULL)")
        for n in range(thousands):
            await connection.execute(_ROWS, (n,), deadline_seconds=20)


async def count(cluster: Cluster) -> tuple[str, object]:
    """Return the leader and its row count."""
    with contextlib.closing(await leader_of(cluster)) as connection:
        await connection.open_database("large")
        rows = await connection.query("SELECT count(*) FROM big", deadline_seconds=10)
        return connection.name.split("-")[1], rows.rows[0][0]


def last_index(cluster: Cluster, n: int) -> int:
    return disk_log.last_entry_on_disk(cluster.state_dir(n) / DATA).index


async def lead(cluster: Cluster, n: int) -> None:
    with contextlib.closing(await leader_of(cluster)) as connection:
        (heir,) = [m for m in await connection.cluster() if m.name.startswith(f"controller-{n}-")]
        with contextlib.suppress(errors.DbAccessorError):
            await connection.transfer(heir.dqlite_id)


async def open_at_leader(cluster: Cluster) -> Connection:
    """On a busy machine the leader may change between the search and the request."""
    while True:
        connection = await leader_of(cluster)
        try:
            await connection.open_database("large")
        except errors.NotLeader:
            connection.close()
        else:
            return connection


async def lose_leadership_with(cluster: Cluster, statement: str, error) -> tuple[int, list[int]]:
    """Run the statement on an isolated leader, and let the others elect a new one.

    Return the number of the former leader, and those of the others.
    """
    with contextlib.closing(await open_at_leader(cluster)) as connection:
        leader = int(connection.name.split("-")[1])
        others = [n for n in range(3) if n != leader]
        await connection.query("PRAGMA secure_delete = ON")  # So that a DELETE writes every page that it frees.
        cluster.kill(*others)
        with pytest.raises(error):
            await connection.execute(statement, deadline_seconds=20)
    cluster.freeze(leader)
    cluster.start(*others)
    await asyncio.to_thread(cluster.wait, lambda: cluster.leader(others[0]) in others, "one of the others leads")
    return leader, others


@pytest.mark.parametrize(
    ("thousands", "deleted", "error"),
    [
        (3, 1200, errors.Indefinite),
        # This one is replicated in parts. The last part is never sent, so the failure is definite.
        pytest.param(4, 3900, errors.NotLeader, marks=pytest.mark.long),
    ],
    ids=["one entry", "parts"],
)
def test_deposed_leader_has_no_uncommitted_rows_after_reelection(cluster: Cluster, thousands, deleted, error):
    """Without the repair, three thousand rows would make the database malformed, and four would only make it wrong."""
    cluster.form(3)
    asyncio.run(retry.run_idempotent(lambda: fill(cluster, thousands), time.monotonic() + 60))
    cluster.wait(lambda: len({last_index(cluster, n) for n in range(3)}) == 1, "all have it")
    leader, others = asyncio.run(lose_leadership_with(cluster, f"DELETE FROM big WHERE id <= {deleted}", error))
    cluster.signal(leader, signal.SIGCONT)
    cluster.wait(lambda: cluster.leader(leader) in others and cluster.serving(leader), "it follows")

    def leads() -> bool:
        asyncio.run(lead(cluster, leader))
        return cluster.leader(leader) == leader

    cluster.wait(leads, "it leads again", 30)
    assert asyncio.run(count(cluster)) == (str(leader), thousands * 1000)
    restarted = "restarting the node from its log" in (cluster.state_dir(leader).parent / f"{leader}.log").read_text()
    assert not restarted
