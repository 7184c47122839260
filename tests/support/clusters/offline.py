"""Runs hactl on a loopback cluster's state directories, and inspects the cluster's databases."""

from __future__ import annotations

import asyncio
import contextlib
import json
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from clusters.loopback import Cluster
from clusters.rows import retry_transaction
from dbaccessor.client.aio.database import Database, allow_unlisted
from system import preloaded


def hactl(*words: str | Path, crash: int | None = None, timeout_seconds: float = 60) -> subprocess.CompletedProcess:
    """Run hactl. `crash` is the durable step at which it kills itself with SIGKILL (see crashing_hactl.py)."""
    module, first = ("controller.cli", []) if crash is None else ("programs.crashing_hactl", [str(crash)])
    environment = preloaded.environment(COLUMNS="200")
    return preloaded.Run(module, [*first, *map(str, words)], environment).end(timeout_seconds)


def json_output(done: subprocess.CompletedProcess) -> dict[str, Any]:
    """Return the JSON that hactl printed."""
    assert done.stdout, done.stderr
    document: dict[str, Any] = json.loads(done.stdout)
    return document


def database(cluster: Cluster, numbers: Iterable[int], name: str = "t") -> Database:
    numbers = list(numbers)
    return Database(cluster.connector(*numbers), name, gate=allow_unlisted)


def insert(cluster: Cluster, numbers: Iterable[int], values: Iterable[int]) -> None:
    """Write one acknowledged row for each value, creating the table first."""

    async def inside() -> None:
        async def create(tx):
            await tx.execute("CREATE TABLE IF NOT EXISTS t (n INTEGER NOT NULL PRIMARY KEY)")

        with contextlib.closing(database(cluster, numbers)) as where:
            await retry_transaction(where, create)
            for value in values:

                async def add(tx, value=value):
                    await tx.execute("INSERT OR IGNORE INTO t (n) VALUES (?)", (value,))

                await retry_transaction(where, add)

    asyncio.run(inside())


def rows(cluster: Cluster, numbers: Iterable[int]) -> list[int]:
    async def inside() -> list[int]:
        with contextlib.closing(database(cluster, numbers)) as where:
            found = await where.read("SELECT n FROM t ORDER BY n", deadline_seconds=20)
        return [int(row[0]) for row in found.rows]

    return asyncio.run(inside())


async def lead(cluster: Cluster, n: int) -> None:
    """Make controller n the leader, so that it responds from its own data."""
    connector = cluster.connector(0, 1, 2)
    async with asyncio.timeout(20):
        while True:
            async with await connector.to_leader(deadline=asyncio.get_running_loop().time() + 20) as connection:
                leader, members = await connection.leader_and_members()
                (heir,) = (m for m in members if m.name.startswith(f"controller-{n}-"))
                if leader == (heir.dqlite_id, heir.name):
                    return
                await connection.transfer(heir.dqlite_id)
