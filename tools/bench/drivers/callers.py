"""Runs the same two statements through each driver: a read of one row by key, and an autocommit UPDATE."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, NamedTuple

import psycopg
import sqlalchemy

import dbaccessor
from bench.drivers.workloads import CREATED
from dbaccessor.client.sync.connection import SyncConnection, run_blocking
from dbaccessor.dqlite.protocol import calls, wire
from dbaccessor.dqlite.protocol.wire import Request, RequestType

SCHEMA = (
    f"CREATE TABLE item (id INTEGER PRIMARY KEY, n INTEGER NOT NULL, {CREATED})",
    "INSERT INTO item (id, n) VALUES (1, 0)",
)
_READ = "SELECT n FROM item WHERE id = ?"
_WRITE = "UPDATE item SET n = n + 1 WHERE id = ?"
_STATEMENT_SECONDS = 10

# Repeats one statement for the given number of seconds, and returns the executions per second.
Rate = Callable[[float], float]


class Caller(NamedTuple):
    reads: Rate
    commits: Rate


@contextlib.contextmanager
def async_api(arguments: Mapping[str, Any]) -> Iterator[Caller]:
    async def rate(call: Callable[[], Awaitable[object]], seconds: float) -> float:
        count, start_time = 0, time.perf_counter()
        while (elapsed := time.perf_counter() - start_time) < seconds:
            await call()
            count += 1
        return count / elapsed

    with asyncio.Runner() as loop:
        db = loop.run(dbaccessor.connect_async(**arguments, database="bench"))
        yield Caller(
            lambda seconds: loop.run(rate(lambda: db.one(_READ, (1,)), seconds)),
            lambda seconds: loop.run(rate(lambda: db.execute(_WRITE, (1,)), seconds)),
        )
        loop.run(db.__aexit__())


@contextlib.contextmanager
def db_api(arguments: Mapping[str, Any]) -> Iterator[Caller]:
    with contextlib.closing(dbaccessor.connect(**arguments, database="bench", autocommit=True)) as db:
        for statement in SCHEMA:
            db.execute(statement)
        yield _blocking(lambda: db.execute(_READ, (1,)).fetchone(), lambda: db.execute(_WRITE, (1,)))


@contextlib.contextmanager
def postgres(url: str) -> Iterator[Caller]:
    read, write = (sql.replace("?", "%s").encode() for sql in (_READ, _WRITE))
    with psycopg.connect(url, autocommit=True) as db:
        for statement in SCHEMA:
            db.execute(statement.encode())
        yield _blocking(lambda: db.execute(read, (1,)).fetchone(), lambda: db.execute(write, (1,)))


@contextlib.contextmanager
def alchemy(url: str, **arguments: Any) -> Iterator[Caller]:
    read, write = (sqlalchemy.text(sql.replace("?", ":id")) for sql in (_READ, _WRITE))
    engine = sqlalchemy.create_engine(url, isolation_level="AUTOCOMMIT", connect_args=arguments)
    with engine.connect() as db:
        yield _blocking(lambda: db.execute(read, {"id": 1}).one(), lambda: db.execute(write, {"id": 1}))
    engine.dispose()


def bare(link: SyncConnection) -> Caller:
    def execute(sql: str, *values: int) -> None:
        run_blocking(link.ask(Request(RequestType.EXEC_SQL, (0, sql), values), wire.Result, _STATEMENT_SECONDS))

    for statement in SCHEMA:
        execute(statement)
    return _blocking(
        lambda: run_blocking(link.ask_rows(calls.encode_query(_READ, (1,)), _STATEMENT_SECONDS)),
        lambda: execute(_WRITE, 1),
    )


def _blocking(read: Callable[[], object], commit: Callable[[], object]) -> Caller:
    return Caller(functools.partial(_rate, read), functools.partial(_rate, commit))


def _rate(call: Callable[[], object], seconds: float) -> float:
    count, start_time = 0, time.perf_counter()
    while (elapsed := time.perf_counter() - start_time) < seconds:
        call()
        count += 1
    return count / elapsed
