"""Sends a burst of writes from one event loop, as when all of a controller's agents report at the same time."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, Final

import psycopg

import dbaccessor
from bench.drivers import workloads

# A psycopg connection runs one statement at a time, so the tasks share a pool.
_POOL_SIZE: Final = 16

_Visit = Callable[[int], Awaitable[object]]


@contextlib.contextmanager
def writing(arguments: Mapping[str, Any]) -> Iterator[Callable[[], object]]:
    """Yield a function that sends one burst. `arguments` are those of psycopg's `connect`, or of ours."""
    connect = _connect_psycopg if "conninfo" in arguments else _connect_ours
    stack = contextlib.AsyncExitStack()
    with asyncio.Runner() as loop:
        try:
            visit = loop.run(connect(arguments, stack))
            yield lambda: loop.run(_send_burst(visit))
        finally:
            loop.run(stack.aclose())


async def _send_burst(visit: _Visit) -> None:
    await asyncio.gather(*(visit(item) for item in range(1, workloads.BURST_WRITES + 1)))


async def _connect_ours(arguments: Mapping[str, Any], stack: contextlib.AsyncExitStack) -> _Visit:
    db = await stack.enter_async_context(await dbaccessor.connect_async(**arguments))
    return lambda item: db.execute(workloads.VISIT_SQL, (item,))


async def _connect_psycopg(arguments: Mapping[str, Any], stack: contextlib.AsyncExitStack) -> _Visit:
    sql = workloads.VISIT_SQL.replace("?", "%s").encode()
    idle: asyncio.Queue[psycopg.AsyncConnection[Any]] = asyncio.Queue()
    for _ in range(_POOL_SIZE):
        connection = await psycopg.AsyncConnection.connect(**arguments, autocommit=True)
        idle.put_nowait(await stack.enter_async_context(connection))

    async def visit(item: int) -> None:
        db = await idle.get()
        await db.execute(sql, (item,))
        idle.put_nowait(db)

    return visit
