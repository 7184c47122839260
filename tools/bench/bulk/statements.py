"""The bulk workloads that call a driver directly, through either its blocking or its asyncio interface."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

import psycopg

import dbaccessor
from bench.bulk.trial import DATABASE, Trial, check

_BLOB_BYTES: Final = 2 << 20
_DEADLINE_SECONDS: Final = 120
_Rows = Sequence[Sequence[Any]]


class _Blocking:
    """The DB-API of either driver. Its methods never suspend, and are coroutines only to match the subclasses."""

    def __init__(self, db: Any) -> None:
        self._db = db

    async def executemany(self, sql: str, rows: _Rows) -> None:
        with self._db.transaction():
            self._db.cursor().executemany(sql, rows)

    async def executescript(self, script: str) -> None:
        execute = self._db.execute if isinstance(self._db, psycopg.Connection) else self._db.executescript
        execute(f"BEGIN;\n{script}COMMIT;")

    async def iterate(self, sql: str, consume: Callable[[Any], object]) -> None:
        for row in self._db.execute(sql):
            consume(row)


class _OurAsync(_Blocking):
    async def executemany(self, sql: str, rows: _Rows) -> None:
        await self._db.executemany(sql, rows, deadline_seconds=_DEADLINE_SECONDS)

    async def executescript(self, script: str) -> None:
        await self._db.executescript(script, deadline_seconds=_DEADLINE_SECONDS)

    async def iterate(self, sql: str, consume: Callable[[Any], object]) -> None:
        async for row in self._db.stream(sql):
            consume(row)


class _PsycopgAsync(_Blocking):
    async def executemany(self, sql: str, rows: _Rows) -> None:
        async with self._db.transaction():
            await self._db.cursor().executemany(sql, rows)

    async def executescript(self, script: str) -> None:
        await self._db.execute(script)  # The statements of one request are one transaction.

    async def iterate(self, sql: str, consume: Callable[[Any], object]) -> None:
        async for row in await self._db.execute(sql):
            consume(row)


def _time(trial: Trial, work: Callable[[_Blocking], Awaitable[None]]) -> None:
    async def run_on(interface: _Blocking) -> None:
        # Our drivers open their connections for writes and for reads on first use.
        await interface.executescript("DELETE FROM item WHERE id < 0;")
        await interface.iterate("SELECT count(*) FROM item", len)
        with trial.timed():
            await work(interface)

    async def run() -> None:
        arguments = trial.target.arguments(DATABASE)
        db: Any
        if not trial.is_async:
            await run_on(_Blocking(trial.db))
        elif trial.is_postgres:
            async with await psycopg.AsyncConnection.connect(**arguments, autocommit=True) as db:
                await run_on(_PsycopgAsync(db))
        else:
            async with await dbaccessor.connect_async(**arguments) as db:
                await run_on(_OurAsync(db))

    asyncio.run(run())


def _with_placeholders(trial: Trial, sql: str) -> str:
    return sql.replace("?", "%s") if trial.is_postgres else sql


def _time_executemany(trial: Trial, sql: str, rows: _Rows) -> None:
    _time(trial, lambda interface: interface.executemany(_with_placeholders(trial, sql), rows))


def insert_script(trial: Trial) -> str:
    return "".join(f"INSERT INTO item VALUES {row!r};\n" for row in trial.items())


def insert(trial: Trial) -> None:
    trial.create_items(is_filled=False)
    _time_executemany(trial, "INSERT INTO item (id, name, amount) VALUES (?, ?, ?)", trial.items())
    trial.check_items(trial.items())


def update(trial: Trial) -> None:
    trial.create_items(is_filled=True)
    _time_executemany(trial, "UPDATE item SET amount = ? WHERE id = ?", [(-n, n) for n in range(trial.size)])
    trial.check_items([(n, name, -n) for n, name, _ in trial.items()])


def delete(trial: Trial) -> None:
    trial.create_items(is_filled=True)
    _time_executemany(trial, "DELETE FROM item WHERE id = ?", [(n,) for n in range(trial.size)])
    trial.check_items([])


def run_script(trial: Trial) -> None:
    trial.create_items(is_filled=False)
    script = insert_script(trial)
    _time(trial, lambda interface: interface.executescript(script))
    trial.check_items(trial.items())


def stream(trial: Trial) -> None:
    trial.create_items(is_filled=True)
    ids: list[int] = []
    _time(trial, lambda interface: interface.iterate("SELECT * FROM item ORDER BY id", lambda row: ids.append(row[0])))
    check(ids, list(range(trial.size)))


def _create_blobs(trial: Trial) -> list[tuple[int, bytes]]:
    """Create an empty table, and return rows for it. They are random, so that PostgreSQL cannot compress them."""
    trial.db.execute(f"CREATE TABLE item (id INTEGER PRIMARY KEY, body {'BYTEA' if trial.is_postgres else 'BLOB'})")
    return [(n, random.randbytes(_BLOB_BYTES)) for n in range(trial.size)]


def write_blobs(trial: Trial) -> None:
    rows = _create_blobs(trial)
    _time_executemany(trial, "INSERT INTO item VALUES (?, ?)", rows)
    check(trial.db.execute("SELECT id, body FROM item ORDER BY id").fetchall(), rows)


def read_blobs(trial: Trial) -> None:
    rows = _create_blobs(trial)
    trial.db.cursor().executemany(_with_placeholders(trial, "INSERT INTO item VALUES (?, ?)"), rows)
    received: list[Any] = []
    _time(trial, lambda interface: interface.iterate("SELECT id, body FROM item ORDER BY id", received.append))
    check([tuple(row) for row in received], rows)
