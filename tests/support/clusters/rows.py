"""Writes and reads rows of a loopback cluster from outside, through its current leader."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from clusters.loopback import Cluster
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Database, allow_unlisted
from dbaccessor.client.aio.transaction import Transaction


def database(cluster: Cluster, *numbers: int) -> Database:
    return Database(cluster.connector(*numbers), "t", gate=allow_unlisted)


async def retry_transaction(
    where: Database, fn: Callable[[Transaction], Awaitable[object]], seconds: float = 20
) -> None:
    """Retry an idempotent transaction until it succeeds, for tests that are not about leader changes."""
    deadline = asyncio.get_running_loop().time() + seconds
    await retry.run_idempotent(lambda: where.run(fn, deadline_seconds=max(0.1, retry.left(deadline))), deadline)


def write(cluster: Cluster, *numbers: int, value: int) -> None:
    """Write one row through the current leader, creating the table first."""

    async def inside() -> None:
        async def insert(tx):
            await tx.execute("CREATE TABLE IF NOT EXISTS t (n INTEGER NOT NULL PRIMARY KEY)")
            await tx.execute("INSERT OR IGNORE INTO t (n) VALUES (?)", (value,))

        with contextlib.closing(database(cluster, *numbers)) as where:
            await retry_transaction(where, insert)

    asyncio.run(inside())


def read(cluster: Cluster, *numbers: int) -> list[int]:
    async def inside() -> list[int]:
        with contextlib.closing(database(cluster, *numbers)) as where:
            found = await where.read("SELECT n FROM t ORDER BY n")
        return [int(row[0]) for row in found.rows]

    return asyncio.run(inside())
