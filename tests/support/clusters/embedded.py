"""An embedded accessor in a single-member cluster, and a hook for acting between two of its transactions."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from typing import Any, cast

from clusters.loopback import Cluster
from dbaccessor.accessor import DbAccessor
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.instruments import Namespace
from dbaccessor.modes import Mode
from dbaccessor.schema import Patch

FIRST = Patch(1, "0001-first.sql", ("CREATE TABLE parent (a INTEGER NOT NULL PRIMARY KEY, b TEXT NOT NULL)",))
SECOND = Patch(
    2,
    "0002-second.sql",
    (
        "CREATE TABLE child (p INTEGER NOT NULL PRIMARY KEY REFERENCES parent (a), q INTEGER REFERENCES child (p))",
        "CREATE VIEW v AS SELECT b FROM parent",
        "CREATE INDEX i ON child (p)",
    ),
)
CONTRACT = Patch(3, "0003-contract.sql", ("DROP VIEW v", "ALTER TABLE parent DROP COLUMN b"), needs=2)


def on_one(cluster: Cluster, play: Callable[[DbAccessor], Awaitable[None]], version: int = 0) -> None:
    async def run() -> None:
        cluster.mode = Mode.IN_PROCESS
        cluster.configure([0])
        async with DbAccessor(cluster.state_dir(0), version=version) as accessor:
            await play(accessor)

    asyncio.run(run())


async def insert(accessor: DbAccessor, name: str, number: int) -> None:
    async def write(tx: Transaction) -> None:
        await tx.execute("INSERT INTO parent (a, b) VALUES (?, 'x')", (number,))

    await accessor.database(name).run(write)


class PrecededDatabase:
    """A database that runs some other action before its first transaction."""

    def __init__(self, database: Database, before: Callable[[], Awaitable[None]]) -> None:
        self._database = database
        self._before = before
        self.overtaken = False

    async def run(self, *args: Any, **options: Any) -> Any:
        if not self.overtaken:
            self.overtaken = True
            await self._before()
        return await self._database.run(*args, **options)


class OnHandles(Databases):
    """Databases that are created and deleted through these handles."""

    def __init__(self, handle: Callable[[str], Database], version: int = 0) -> None:
        super().__init__(cast(Any, None), cast(Any, None), defaultdict(Namespace), version)
        self._handle = handle

    def unlisted(self, name: str) -> Database:
        return self._handle(name)

    async def _free_pages(self, name: str, deadline: float) -> None:
        """Do nothing, because freeing pages needs a dedicated connection."""
