"""Readers that never pause: the leader's write-ahead log grows, leadership moves, and no node aborts."""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import time

import pytest

from clusters.loopback import Cluster
from clusters.rows import retry_transaction
from controller.unit import unix_http
from dbaccessor import errors
from dbaccessor.client.aio.database import Database, allow_unlisted
from dbaccessor.dqlite.workarounds import wal_watch

# Each write changes a page for every fourth row.
_ROWS = 1000
_SECONDS = 90


def metric(cluster: Cluster, n: int, series: str) -> float:
    _, page = unix_http.request(cluster.state_dir(n) / unix_http.CONTROL, "GET", "/metrics")
    found = re.search(rf"^{re.escape(series)} (\S+)$", page.decode(), re.MULTILINE)
    return float(found[1]) if found else 0.0


async def fill(database: Database) -> None:
    async def create(tx):
        await tx.execute(
            "CREATE TABLE IF NOT EXISTS big (id INTEGER NOT NULL PRIMARY KEY, n INTEGER NOT NULL, pad TEXT NOT NULL)"
        )

    async def insert(tx):
        await tx.execute(
            "INSERT INTO big (n, pad) WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 250)"
            " SELECT i, hex(zeroblob(1800)) FROM s"
        )

    await retry_transaction(database, create)
    for _ in range(_ROWS // 250):
        await retry_transaction(database, insert)


async def read_on(database: Database) -> None:
    """Run read-only transactions back to back, keeping each open for a while."""
    await asyncio.sleep(random.random() / 3)
    while True:
        try:
            async with database.transaction(read_only=True) as tx:
                await tx.query("SELECT n FROM big WHERE id = 1")
                await asyncio.sleep(0.3)
        except errors.DbAccessorError:
            await asyncio.sleep(0.05)


async def come_anew(cluster: Cluster, *numbers: int) -> None:
    """Read repeatedly on new connections, each of which requests the newest part of the index first."""
    while True:
        with (
            contextlib.closing(Database(cluster.connector(*numbers), "t", gate=allow_unlisted)) as newcomer,
            contextlib.suppress(errors.DbAccessorError),
        ):
            await newcomer.read("SELECT count(*) FROM big")
        await asyncio.sleep(0.3)


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "how", "length"),
    [
        # What is done about a log is the same at any length.
        (3, "handover", wal_watch.LONG_FRAMES // 5),
        pytest.param(3, "handover", wal_watch.LONG_FRAMES, marks=pytest.mark.long),
        pytest.param(1, "restart", wal_watch.HUGE_FRAMES, marks=pytest.mark.long),
    ],
)
def test_constant_readers_cause_a_leader_change_but_no_abort(cluster: Cluster, count: int, how: str, length: int):
    everybody = range(count)
    cluster.constants["dbaccessor.dqlite.workarounds.wal_watch.LONG_FRAMES"] = min(length, wal_watch.LONG_FRAMES)
    # A new log is looked for so often; until then it grows.
    cluster.form(count)
    seen = {0.0}

    def relieved() -> float:
        return sum(metric(cluster, n, f'ha_controller_db_log_relieved_total{{how="{how}"}}') for n in everybody)

    async def watch() -> None:
        while True:
            await asyncio.sleep(0.1)
            for n in everybody:
                seen.add(await asyncio.to_thread(metric, cluster, n, "ha_controller_db_log_frames"))

    async def story() -> None:
        with contextlib.closing(Database(cluster.connector(*everybody), "t", gate=allow_unlisted)) as database:
            await fill(database)
            beside = [asyncio.create_task(read_on(database)) for _ in range(4)]
            beside += [asyncio.create_task(come_anew(cluster, *everybody)), asyncio.create_task(watch())]
            deadline = time.monotonic() + _SECONDS
            while not await asyncio.to_thread(relieved):
                assert time.monotonic() < deadline, f"nothing was done about {max(seen)} frames"
                with contextlib.suppress(errors.Indefinite):
                    await database.run(lambda tx: tx.execute("UPDATE big SET n = n + 1 WHERE id % 4 = 0"))
                if max(seen) == 0 and time.monotonic() > deadline - _SECONDS / 2:
                    pytest.skip("this libdqlite does not show how long its log is")
            for task in beside:
                task.cancel()
            await asyncio.gather(*beside, return_exceptions=True)

    asyncio.run(story())

    assert max(seen) >= length
    assert all(cluster.alive(n) for n in everybody)
    cluster.wait(lambda: cluster.role_counts(0) == (count, 0, 0) and cluster.serving(*everybody), "all is well")
