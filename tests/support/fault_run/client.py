"""The client process of a fault run: `python -m fault_run.client NAME SEED KIND=COUNT…`.

Each client is a task with its own connection, and performs one operation at a time. It prints a JSON line before each
operation (`invoke`) and another with the outcome (`result`). Times are from CLOCK_MONOTONIC, which all processes on a
machine share.

Each line on stdin is JSON and replaces the previous one. `map` maps controller ids to IP addresses, and `certificates`
is the directory of the certificates to present, or "" for none. When stdin is closed, every client finishes its current
operation and the program exits.

KIND is a key of KINDS, `dbapi`, `thread`, `task`, or `last`, which reads everything once.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import logging
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import dbaccessor
from dbaccessor import errors
from dbaccessor.client.aio.database import Database, Transaction, allow_unlisted
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.client.sync import client as blocking
from dbaccessor.network.tls import tls_contexts
from demo import history
from fault_run import batches, dbapi_writes

_OP_SECONDS = 5.0  # Longer than most pauses, so that an operation that waited on a paused leader still counts.
_PAUSE_SECONDS = 0.15
_LAST_SECONDS = 60.0

KEYS = ("a", "b", "c")
ACCOUNTS = 5
BALANCE = 100

_SCHEMA = {
    "entries": (
        "CREATE TABLE IF NOT EXISTS entry (writer TEXT NOT NULL, number INTEGER NOT NULL, ticket INTEGER NOT NULL)",
        "CREATE INDEX IF NOT EXISTS entry_number ON entry (writer, number)",
        "CREATE INDEX IF NOT EXISTS entry_ticket ON entry (ticket)",
        dbapi_writes.SCHEMA,
        *batches.SCHEMA,
    ),
    "registers": ("CREATE TABLE IF NOT EXISTS register (name TEXT NOT NULL PRIMARY KEY, value TEXT NOT NULL)",),
    "bank": (
        "CREATE TABLE IF NOT EXISTS transfers (client TEXT NOT NULL PRIMARY KEY, count INTEGER NOT NULL)",
        "CREATE TABLE IF NOT EXISTS account (id INTEGER NOT NULL PRIMARY KEY, balance INTEGER NOT NULL)",
        f"INSERT OR IGNORE INTO account (id, balance) VALUES {', '.join(f'({i}, {BALANCE})' for i in range(ACCOUNTS))}",
    ),
}

_READ_ENTRIES = "SELECT writer, number, ticket FROM entry ORDER BY ticket"
_READ_REGISTERS = "SELECT name, value FROM register ORDER BY name"
_READ_TRANSFERS = "SELECT client, count FROM transfers"
_COUNT_TRANSFER = "INSERT INTO transfers VALUES (?, 1) ON CONFLICT (client) DO UPDATE SET count = count + 1"
_READ_ACCOUNTS = "SELECT id, balance FROM account ORDER BY id"


class Client:
    """One client, with a name, a random generator and a database. `to` returns a database handle by name."""

    database_name = ""

    def __init__(self, name: str, seed: int, to: Callable[[str], Database], stop: asyncio.Event) -> None:
        self.name = name
        self.rng = random.Random(f"{seed} {name}")
        self.database = to(self.database_name)
        self._stop = stop
        self._asked = 0

    async def run(self) -> None:
        """Perform operations until told to stop."""
        await self._make_tables()
        while not self._stop.is_set():
            await self.ask()
            await self.rest()
        self.database.close()

    async def rest(self) -> None:
        """Pause between two operations, returning early if told to stop."""
        await self._rest(self.rng.uniform(0.2, 1.8) * _PAUSE_SECONDS)

    async def _rest(self, seconds: float) -> None:
        try:
            async with asyncio.timeout(seconds):
                await self._stop.wait()
        except TimeoutError:
            pass

    async def ask(self) -> None:
        """Perform one operation."""
        raise NotImplementedError

    async def record(self, op: str, question: Callable[[], Awaitable[dict[str, Any]]], **facts: Any) -> None:
        """Record the invocation, run `question`, and record the outcome with the values that `question` returns."""
        self._asked += 1
        record_event("invoke", client=self.name, id=self._asked, op=op, sent=time.monotonic(), **facts)
        learnt: dict[str, Any] = {}
        outcome, reason = "acknowledged", ""
        try:
            learnt = await question()
        except errors.Indefinite as error:
            outcome, reason = "indefinite", str(error)
        except errors.DbAccessorError as error:
            outcome, reason = "refused", f"{type(error).__name__}: {error}"
        record_event(
            "result", client=self.name, id=self._asked, outcome=outcome, reason=reason, done=time.monotonic(), **learnt
        )

    async def write(self, body: Callable[[Transaction], Awaitable[dict[str, Any]]]) -> dict[str, Any]:
        return await self.database.run(body, concurrent=self._is_concurrent(), deadline_seconds=_OP_SECONDS)

    def _is_concurrent(self) -> bool:
        return self.rng.random() < 0.5

    async def read(self, sql: str, params: tuple[str, ...] = ()) -> list[tuple[Any, ...]]:
        return list((await self.database.read(sql, params, deadline_seconds=_OP_SECONDS)).rows)

    async def _make_tables(self) -> None:
        async def make(tx: Transaction) -> None:
            for statement in _SCHEMA[self.database_name]:
                await tx.execute(statement)

        while not self._stop.is_set():
            try:
                await self.database.run(make, deadline_seconds=_OP_SECONDS)
                return
            except errors.DbAccessorError:
                await self.rest()  # Retry even after Indefinite, because every statement is idempotent.


class Append(Client):
    """Appends numbered rows. The ticket is the row's position in the total order of all writes.

    If two leaders both acknowledged writes, they would issue the same ticket twice. A leader that had lost rows would
    reissue an old ticket.
    """

    database_name = "entries"

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._number = 0

    async def ask(self) -> None:
        self._number += 1  # Never reused, whatever the outcome.
        mine = (self.name, self._number)
        has_batch = self._number % 4 == 2

        async def append(tx: Transaction) -> dict[str, Any]:
            if has_batch:
                await batches.write_async(tx, batches.name_of(*mine))
            await tx.execute(
                "INSERT INTO entry (writer, number, ticket) SELECT ?, ?, coalesce(max(ticket), 0) + 1 FROM entry", mine
            )
            found = await tx.query("SELECT ticket FROM entry WHERE writer = ? AND number = ?", mine)
            return {"ticket": found.rows[-1][0]}

        async def in_a_block() -> dict[str, Any]:
            """Unlike `run`, a block is replayed after a failover."""
            async with self.database.transaction(deadline_seconds=_OP_SECONDS) as tx:
                return await append(tx)

        question = in_a_block if self._number % 8 == 2 else lambda: self.write(append)
        await self.record("append", question, number=self._number, has_batch=has_batch)


class DbApi(Append):
    """Appends through the DB-API, on a thread.

    Only a few transactions are large, because a restarted node replays them all and would otherwise exceed the run's
    time limits.
    """

    def __init__(self, *arguments: Any, client: blocking.Client) -> None:
        super().__init__(*arguments)
        self._writer = dbapi_writes.Writer(client, self.database_name, _OP_SECONDS)

    async def run(self) -> None:
        while not self._stop.is_set():
            with contextlib.suppress(errors.DbAccessorError):
                await asyncio.to_thread(self._writer.register)
                break
            await self.rest()
        await super().run()
        await asyncio.to_thread(self._writer.close)

    async def ask(self) -> None:
        self._number += 1
        row = {"writer": self.name, "number": self._number}
        way = self._choose()
        has_batch = way == self._writer.in_batches

        async def append() -> dict[str, Any]:
            self._writer.set_concurrent(self._is_concurrent())
            return {"ticket": await asyncio.to_thread(dbaccessor.retry_conflicts(way), row)}

        await self.record("append", append, number=self._number, way=way.__name__, has_batch=has_batch)

    def _choose(self) -> Callable[[dict[str, object]], int | None]:
        ways = (self._writer.by_itself, self._writer.after_rollback, self._writer.with_ballast, self._writer.slowly)
        return self.rng.choices((*ways, self._writer.in_batches), (32, 2, 1, 15, 15))[0]


class InStep(Append):
    """Runs in lockstep with the other clients of its kind, so that their statements share a commit."""

    async def rest(self) -> None:
        await self._rest(-time.monotonic() % (4 * _PAUSE_SECONDS))


class Thread(InStep, DbApi):
    def _choose(self) -> Callable[[dict[str, object]], int | None]:
        return self._writer.together


class Task(InStep):
    async def ask(self) -> None:
        self._number += 1
        row = {"writer": self.name, "number": self._number}

        async def append() -> dict[str, Any]:
            result = await self.database.execute(dbapi_writes.APPEND_RETURNING, row, deadline_seconds=_OP_SECONDS)
            return {"ticket": result.returned.scalar()}

        await self.record("append", append, number=self._number)


class Count(Client):
    """Reads the row count and the last ticket."""

    database_name = "entries"

    async def ask(self) -> None:
        async def count() -> dict[str, Any]:
            ((rows, last),) = await self.read("SELECT count(*), coalesce(max(ticket), 0) FROM entry")
            return {"rows": rows, "last": last}

        await self.record("count", count)


class Register(Client):
    """Reads and writes a few registers. Every written value is unique, so a read identifies the write that it saw."""

    database_name = "registers"

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._values = 0
        self._seen: dict[str, str | None] = {}

    async def ask(self) -> None:
        key = self.rng.choice(KEYS)
        match self.rng.choice(("read", "read", "write", "swap")):
            case "read":
                await self._read(key)
            case "write":
                await self._write(key)
            case "swap":
                await self._swap(key)

    def _value(self) -> str:
        self._values += 1
        return f"{self.name}-{self._values}"

    async def _read(self, key: str) -> None:
        async def read() -> dict[str, Any]:
            rows = await self.read("SELECT value FROM register WHERE name = ?", (key,))
            self._seen[key] = rows[0][0] if rows else None
            return {"value": self._seen[key]}

        await self.record("read", read, key=key)

    async def _write(self, key: str) -> None:
        value = self._value()

        async def write(tx: Transaction) -> dict[str, Any]:
            await tx.execute(
                "INSERT INTO register VALUES (?, ?) ON CONFLICT (name) DO UPDATE SET value = excluded.value",
                (key, value),
            )
            return {}

        await self.record("write", lambda: self.write(write), key=key, value=value)

    async def _swap(self, key: str) -> None:
        """Compare and swap against the last value seen.

        A swap that changes no row counts as a read of the current value.
        """
        expected, value = self._seen.get(key), self._value()
        if expected is None:
            await self._read(key)
            return

        async def swap(tx: Transaction) -> dict[str, Any]:
            changed = await tx.execute(
                "UPDATE register SET value = ? WHERE name = ? AND value = ?", (value, key, expected)
            )
            if changed.rows_affected:
                return {"swapped": True}
            found = await tx.query("SELECT value FROM register WHERE name = ?", (key,))
            self._seen[key] = found.rows[0][0] if found.rows else None
            return {"swapped": False, "value": self._seen[key]}

        await self.record("swap", lambda: self.write(swap), key=key, new=value, expected=expected)


class Late(Register):
    """Reads rarely, so that it can hit a leader that was paused, long after another leader has written."""

    async def ask(self) -> None:
        await self._read(self.rng.choice(KEYS))

    async def rest(self) -> None:
        await self._rest(self.rng.uniform(0.3, 1.0))


class Bank(Client):
    """Transfers money between accounts and reads all balances. The total never changes."""

    database_name = "bank"

    async def ask(self) -> None:
        if self.rng.random() < 0.5:
            await self.record("balances", self._balances)
        else:
            await self._transfer()

    async def _balances(self) -> dict[str, Any]:
        if self.rng.random() < 0.5:
            return {"balances": [balance for _, balance in await self.read(_READ_ACCOUNTS)]}

        # Read one account at a time, so that only the transaction can make the result consistent.
        async def one_by_one(tx: Transaction) -> list[Any]:
            each = [await tx.query("SELECT balance FROM account WHERE id = ?", (i,)) for i in range(ACCOUNTS)]
            return [found.rows[0][0] for found in each]

        return {"balances": await self.database.run(one_by_one, read_only=True, deadline_seconds=_OP_SECONDS)}

    async def _transfer(self) -> None:
        source, target = self.rng.sample(range(ACCOUNTS), 2)
        amount = self.rng.randint(1, 20)

        async def transfer(tx: Transaction) -> dict[str, Any]:
            taken = await tx.execute(
                "UPDATE account SET balance = balance - ? WHERE id = ? AND balance >= ?", (amount, source, amount)
            )
            self._halfway()
            if taken.rows_affected:
                await tx.execute("UPDATE account SET balance = balance + ? WHERE id = ?", (amount, target))
            await tx.execute(_COUNT_TRANSFER, (self.name,))
            return {"moved": bool(taken.rows_affected)}

        async def in_a_block() -> dict[str, Any]:
            async with self.database.transaction(deadline_seconds=_OP_SECONDS) as tx:
                return await transfer(tx)

        await self.record("transfer", self.rng.choice((in_a_block, lambda: self.write(transfer))))

    def _halfway(self) -> None:
        """Called in the middle of each transfer."""


class Frozen(Bank):
    """Suspends its whole process for a while in the middle of a transfer, while it holds the write lock."""

    async def ask(self) -> None:
        self._freezes = True
        await self._transfer()
        await self._rest(1)

    def _is_concurrent(self) -> bool:
        return False

    def _halfway(self) -> None:
        if self._freezes:
            self._freezes = False  # Let the next attempt at this transfer complete.
            record_event("fault", name="freeze in a transaction", victim=self.name, at=time.monotonic())
            with subprocess.Popen(["sh", "-c", f"sleep {self.rng.uniform(0.5, 2.5):.1f}; kill -CONT {os.getpid()}"]):
                os.kill(os.getpid(), signal.SIGSTOP)
            record_event("over", name="freeze in a transaction", victim=self.name, at=time.monotonic())


KINDS: dict[str, type[Client]] = {
    "append": Append,
    "count": Count,
    "register": Register,
    "late": Late,
    "bank": Bank,
    "frozen": Frozen,
}


async def read_everything(to: Callable[[str], Database]) -> None:
    """Record the final state. Raises DbAccessorError if it cannot be read in time."""
    found = {}
    for name, database_name, sql in (
        ("entries", "entries", _READ_ENTRIES),
        ("batches", "entries", batches.SUMMARY),
        ("registers", "registers", _READ_REGISTERS),
        ("bank", "bank", _READ_ACCOUNTS),
        ("transfers", "bank", _READ_TRANSFERS),
    ):
        database = to(database_name)

        # Write first, which proves that the responding node is the leader and has all the data.
        async def poll(tx: Transaction, sql: str = sql) -> list[tuple[Any, ...]]:
            await tx.execute("CREATE TABLE IF NOT EXISTS looked (at REAL NOT NULL)")
            await tx.execute("INSERT INTO looked (at) VALUES (?)", (time.monotonic(),))
            return list((await tx.query(sql)).rows)

        deadline = time.monotonic() + _LAST_SECONDS
        while True:
            try:
                found[name] = await database.run(poll, deadline_seconds=_OP_SECONDS)
                break
            except errors.DbAccessorError:
                if time.monotonic() > deadline:
                    raise
        database.close()
    record_event("last", **found)


def record_event(event: str, **facts: Any) -> None:
    os.write(1, history.line(event, **facts))


class _Failovers(logging.Handler):
    """Records how the client handled each lost transaction."""

    def emit(self, record: logging.LogRecord) -> None:
        record_event("failover", what=record.getMessage().partition(":")[0], reason=record.getMessage())


async def _main(name: str, seed: int, wanted: dict[str, int]) -> None:
    failovers = logging.getLogger("dbaccessor.client.core")
    failovers.setLevel(logging.DEBUG)
    failovers.addHandler(_Failovers())
    commands = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    told: dict[str, Any] = json.loads(await commands.readline())
    stop = asyncio.Event()
    # TLS is used only if there are certificates, and that never changes during a run.
    keyring = tls_contexts.Keyring(Path(told["certificates"])) if told["certificates"] else None

    async def listen() -> None:
        nonlocal told
        while line := await commands.readline():
            told = json.loads(line)
            if keyring is not None:
                keyring.directory = Path(told["certificates"])
        stop.set()

    connector = OutsideConnector(lambda: told["map"], keyring=keyring)

    def outside(database: str) -> Database:
        return Database(connector, database, gate=allow_unlisted)

    # A connector belongs to one event loop, and the DB-API has its own loop.
    for_threads = blocking.Client(OutsideConnector(lambda: told["map"], keyring=keyring))
    for_tasks = functools.cache(outside)
    kinds = {
        **KINDS,
        "dbapi": functools.partial(DbApi, client=for_threads),
        "thread": functools.partial(Thread, client=for_threads),
        "task": lambda name, seed, _, stop: Task(name, seed, for_tasks, stop),
    }
    async with asyncio.TaskGroup() as group:
        listening = group.create_task(listen())
        for kind, count in wanted.items():
            if kind == "last":
                await read_everything(outside)
                listening.cancel()
                continue
            for number in range(count):
                client = kinds[kind](f"{name}-{kind}{number}", seed, outside, stop)
                group.create_task(client.run())
    for_threads.close()


if __name__ == "__main__":
    asyncio.run(_main(sys.argv[1], int(sys.argv[2]), {k: int(n) for k, n in (a.split("=") for a in sys.argv[3:])}))
