"""One benchmark member: runs a node in its own process, and generates load on command.

Start it with `python -m bench.member STATE_DIR`. It reads commands from stdin as JSON lines, and responds to each with
a JSON line on stdout. It exits when stdin is closed.
"""

from __future__ import annotations

import asyncio
import json
import math
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from bench.leases import Leases
from bench.numbers import summary
from dbaccessor import errors, process, schema
from dbaccessor.accessor import DbAccessor
from dbaccessor.client.aio.batch_writer import Batch
from dbaccessor.client.aio.database import Transaction

_TABLE = (
    "CREATE TABLE entry (k TEXT NOT NULL PRIMARY KEY, v TEXT NOT NULL, n INTEGER,"
    " created TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP);"
)
_PATCHES = (schema.parse("0001-entry.sql", _TABLE),)
_UPSERT = "INSERT INTO entry (k, v, n) VALUES (?, ?, 1) ON CONFLICT (k) DO UPDATE SET v = excluded.v, n = n + 1"
_BATCH = Batch(
    write="INSERT INTO entry (k, v, n) SELECT value->>0, value->>1, 1 FROM json_each(?) WHERE true"
    " ON CONFLICT (k) DO UPDATE SET v = excluded.v, n = n + 1",
    ask="SELECT j.key, e.n FROM json_each(?) AS j JOIN entry AS e ON e.k = j.value->>0",
    rising=True,
)
_VALUE = "x" * 64
_MAX_GAP_SECONDS = 60.0
# Enough to copy and load 1 GB of data.
_READY_SECONDS = 300.0


class Member:
    """The commands, as methods of the same name. Each one returns its measurements."""

    def __init__(self, accessor: DbAccessor, name: str) -> None:
        self._database = accessor.database("bench")
        self._accessor = accessor
        self._committer = self._database.group_commit(_BATCH)
        self._name = name
        self.leases = Leases(accessor, name)

    async def prepare(self, **_: Any) -> dict[str, Any]:
        await self._accessor.create_database("bench", _PATCHES)
        return {}

    async def status(self, **_: Any) -> dict[str, Any]:
        cluster = self._accessor.status()["cluster"]
        roles = {m["controller-id"]: m["role"] for m in cluster["members"]}
        return {"leader": cluster["leader"], "roles": roles, "lag": max(m["lag"] or 0 for m in cluster["members"])}

    async def single(self, seconds: float, **_: Any) -> dict[str, Any]:
        """Write one row at a time, with one writer."""

        async def write(tx: Transaction) -> None:
            await tx.execute(_UPSERT, (self._name, _VALUE))

        return await _repeat(lambda: self._database.run(write), 1, seconds)

    async def group(self, clients: int, seconds: float, **_: Any) -> dict[str, Any]:
        """Write with this many concurrent callers, each with its own key."""
        return await _repeat_concurrently(
            [lambda c=c: self._committer.submit(f"{self._name}.{c}", _VALUE) for c in range(clients)],  # type: ignore[misc]
            seconds,
        )

    async def read(self, seconds: float, consistency: Any = "linearizable", **_: Any) -> dict[str, Any]:
        query = "SELECT v FROM entry WHERE k = ?"
        return await _repeat(lambda: self._database.read(query, (self._name,), consistency=consistency), 1, seconds)

    async def fill(self, megabytes: int, **_: Any) -> dict[str, Any]:
        """Write this many MB of data that cannot be compressed, 1 MB in each transaction."""
        await self._database.run(lambda tx: tx.execute("CREATE TABLE filling (data BLOB)"))
        insert = "INSERT INTO filling SELECT randomblob(3950) FROM json_each(?)"
        row_source = json.dumps([0] * 250)
        for _number in range(megabytes):
            await self._database.run(lambda tx: tx.execute(insert, (row_source,)), deadline_seconds=60)
        return {}

    async def backup(self, file: str, **_: Any) -> dict[str, Any]:
        await self._accessor.backup(Path(file), deadline_seconds=60)
        return {}

    async def gap(self, seconds: float, per_s: float = math.inf, **_: Any) -> dict[str, Any]:
        """Write `per_s` rows per second, and return the longest time that a row took.

        A failed row is tried again. If no row is acknowledged for a minute, this raises NotReady.
        """
        longest, last, end = 0.0, time.monotonic(), time.monotonic() + seconds

        async def write(tx: Transaction) -> None:
            await tx.execute(_UPSERT, (self._name, _VALUE))

        while last < end:
            try:
                await self._database.run(write, deadline_seconds=10)
            except errors.DbAccessorError as error:
                if time.monotonic() > last + _MAX_GAP_SECONDS:
                    raise errors.NotReady(f"no write succeeded in {_MAX_GAP_SECONDS:g} s: {error}") from error
                continue
            now = time.monotonic()
            longest = max(longest, now - last)
            await asyncio.sleep(1 / per_s)
            last = time.monotonic()
        return {"gap_ms": round(longest * 1000, 1)}

    async def hold(self, **_: Any) -> dict[str, Any]:
        return await self.leases.hold()

    async def give_up(self, **_: Any) -> dict[str, Any]:
        return await self.leases.give_up()


async def _repeat(call: Callable[[], Awaitable[Any]], clients: int, seconds: float) -> dict[str, Any]:
    return await _repeat_concurrently([call] * clients, seconds)


async def _repeat_concurrently(calls: list[Callable[[], Awaitable[Any]]], seconds: float) -> dict[str, Any]:
    durations: list[float] = []
    start_time = time.perf_counter()
    end = start_time + seconds

    async def client(call: Callable[[], Awaitable[Any]]) -> None:
        while (start := time.perf_counter()) < end:
            await call()
            durations.append(time.perf_counter() - start)

    async with asyncio.TaskGroup() as group:
        for call in calls:
            group.create_task(client(call))
    return summary(durations, time.perf_counter() - start_time)


async def _main(state_dir: Path) -> None:
    async with DbAccessor(state_dir, ready_seconds=_READY_SECONDS) as accessor:
        member = Member(accessor, state_dir.name)
        print(json.dumps({"ready": True}), flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            command = json.loads(line)
            try:
                response = await getattr(member, command.pop("do"))(**command)
            except errors.DbAccessorError as error:
                response = {"error": f"{type(error).__name__}: {error}"}
            print(json.dumps(response), flush=True)
        await member.leases.end()


if __name__ == "__main__":
    process.prepare()
    asyncio.run(_main(Path(sys.argv[1])))
