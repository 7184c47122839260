"""The per-machine client in a fault run of local reads. It transfers money and reads at every level.

It also runs the workloads of `fault_run.archives`, `fault_run.batches`, `fault_run.migrations` and `fault_run.orders`
on the same database, and that of `fault_run.chain` on another.

Its arguments are the member's directory, the history file and a seed. `fault_run.on_local_reads` starts it.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import json
import os
import random
import secrets
import sqlite3
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import dbaccessor
from clusters import commit_paths
from dbaccessor import dbapi
from dbaccessor.client.local_reads.reader import LocalReader
from fault_run import archives, batches, chain, migrations, orders

ACCOUNTS = 2500  # A cursor fetches them in three batches.
STALE_SECONDS = 0.3
METRICS_HOST = "127.0.0.1"  # Each machine has its own network namespace.
_ARCHIVE_PAUSE_SECONDS = 20.0
_ORDER_SECONDS = 3.0
_BURST_SECONDS = 0.5
_BURST_THREADS = 4
_REPORT_SECONDS = 1.0
SCHEMA = f"""
    CREATE TABLE account (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL, filler TEXT);
    CREATE INDEX account_balance ON account (balance);
    CREATE TABLE head (number INTEGER NOT NULL, token TEXT NOT NULL, weight INTEGER NOT NULL);
    CREATE TABLE transfer (number INTEGER PRIMARY KEY, token TEXT NOT NULL UNIQUE);
    CREATE TABLE receipt (number INTEGER PRIMARY KEY, scan BLOB NOT NULL);
    WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < {ACCOUNTS})
    INSERT INTO account SELECT i, 0, hex(zeroblob(10)) FROM n;
    INSERT INTO head VALUES (0, 'first', 0);
    INSERT INTO transfer VALUES (0, 'first');
    INSERT INTO receipt VALUES (0, x'');
"""
# The newest transfer, and whether four tables and two indexes agree on it.
_STATE = """
    SELECT number, token, (SELECT total(balance) FROM account NOT INDEXED) = 0
        AND (SELECT total(balance * id) FROM account INDEXED BY account_balance WHERE balance > -1e18) = weight
        AND (SELECT max(number) FROM transfer) = number AND (SELECT max(number) FROM receipt) = number
        AND (SELECT t.number FROM transfer AS t WHERE t.token = head.token) IS number
    FROM head
"""
_ALL_ACCOUNTS = "SELECT id, balance, number, token, weight FROM account CROSS JOIN head"


class Bank:
    """The bank workload.

    Each history line has a `kind`, the `began` and `ended` times, and the transfer's `number` and `token`. A read must
    reflect everything that was known before `since`, and at least transfer `floor`, which its connection has already
    seen.
    """

    def __init__(self, directory: str, history: str, seed: int) -> None:
        self._directory = directory
        self._history = os.open(history, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self._random = random.Random(seed)
        self._order_phase = self._random.uniform(0, _ORDER_SECONDS)
        self._was_local: dict[str, bool] = {}  # Keyed by statement text, which is unique to each kind of read.
        read = LocalReader.read

        def counted(reader: LocalReader, database: str, query: Any, moment: float) -> object:
            is_for_leader = query.statement.sql.endswith("-- leader")
            rows = None if is_for_leader else read(reader, database, query, moment)
            self._was_local[query.statement.sql] = rows is not None
            return rows

        LocalReader.read = counted  # type: ignore[method-assign, assignment]

    def run(self) -> None:
        migrations.register_converters()
        autocommit = {"database": chain.DATABASE, "autocommit": True, "foreign_keys": True}
        for work, options in (
            (self._linearizable, {}),
            (self._on_the_leader, {}),
            (self._in_requests, {}),
            (self._bounded, {"stale_seconds": STALE_SECONDS}),
            (self._slowly, {}),
            (self._write, {}),
            (self._archive, {}),
            (self._migrate, {}),
            (self._shape_locally, {}),
            (self._shape_on_the_leader, {}),
            (self._shape_with_types, {"detect_types": sqlite3.PARSE_DECLTYPES}),
            *[(self._order, {})] * orders.THREADS,
            (self._batch, {}),
            (self._link_in_transaction, {"database": chain.DATABASE}),
            (self._link_in_transaction, {"database": chain.DATABASE, "like_sqlite3": True, "timeout": 10}),
            *[(self._write_in_bursts, autocommit)] * _BURST_THREADS,
        ):
            threading.Thread(target=self._repeat, args=(work, options), daemon=True).start()
        if self._directory.endswith("0"):  # Only on one machine: its own leader search is costly under load.
            threading.Thread(target=asyncio.run, args=(self._read_async(),), daemon=True).start()
        threading.Thread(target=self._report_paths, daemon=True).start()
        sys.stdin.read()

    def _repeat(self, work: Callable[[dbapi.Connection, list[int]], None], options: dict[str, Any]) -> None:
        db, floor = dbaccessor.connect(self._directory, local_reads=True, **options), [0]
        while True:
            try:
                work(db, floor)
            except (dbapi.Unavailable, dbapi.CommitInDoubt) as error:
                self._record(kind="unavailable", at=time.monotonic(), text=str(error))
                self._pause(0.1)
            except Exception as error:
                self._record(kind="error", text=f"{work.__name__}: {error!r}")
                self._pause(1)

    def _linearizable(self, db: dbapi.Connection, floor: list[int]) -> None:
        self._read(db, "linearizable", floor, time.monotonic())
        self._pause(0.08)

    def _on_the_leader(self, db: dbapi.Connection, floor: list[int]) -> None:
        self._read(db, "leader", floor, time.monotonic())
        self._pause(0.6)

    def _in_requests(self, db: dbapi.Connection, floor: list[int]) -> None:
        began = time.monotonic()
        with dbaccessor.read_barrier():
            for _ in range(5):
                self._read(db, "request", floor, began)
                self._write_sometimes(db, floor)
                self._pause(0.02)
        self._pause(0.8)

    def _bounded(self, db: dbapi.Connection, floor: list[int]) -> None:
        self._read(db, "bounded", floor, time.monotonic() - STALE_SECONDS)
        self._write_sometimes(db, floor)
        self._pause(0.2)

    def _slowly(self, db: dbapi.Connection, floor: list[int]) -> None:
        """Keep one snapshot open while many transactions commit."""
        began, rows = time.monotonic(), []
        cursor = db.execute(_ALL_ACCOUNTS)
        ended, is_local = time.monotonic(), self._was_local.get(_ALL_ACCOUNTS, False)
        while part := cursor.fetchmany(900):
            rows += part
            self._pause(2)
        number, token, weight = rows[0][2:]
        totals = len(rows), sum(row[1] for row in rows), sum(row[0] * row[1] for row in rows)
        facts = {"number": number, "token": token, "whole": totals == (ACCOUNTS, 0, weight), "local": is_local}
        self._record(kind="streamed", began=began, ended=ended, since=began, floor=0, **facts)

    def _archive(self, db: dbapi.Connection, floor: list[int]) -> None:
        self._pause(_ARCHIVE_PAUSE_SECONDS)
        row_count, is_whole = db.execute(archives.CHECK).fetchone()
        assert is_whole or not row_count, "the archive is torn"
        self._transfer(db, floor, is_large=True)

    def _migrate(self, db: dbapi.Connection, floor: list[int]) -> None:
        migrations.migrate(db, self._random, self._record)
        self._pause(self._random.choice((0, 4)))

    def _shape_locally(self, db: dbapi.Connection, floor: list[int]) -> None:
        self._read_shape(db, "shape", "local")
        self._pause(0.1)

    def _shape_on_the_leader(self, db: dbapi.Connection, floor: list[int]) -> None:
        self._read_shape(db, "shape on the leader", "leader")
        self._pause(0.1)

    def _shape_with_types(self, db: dbapi.Connection, floor: list[int]) -> None:
        self._read_shape(db, "shape with types", self._random.choice(("types", "leader")))
        self._pause(0.3)

    def _read_shape(self, db: dbapi.Connection, kind: str, comment: str) -> None:
        sql = f"{self._random.choice(migrations.QUERIES)} -- {comment}"
        began = time.monotonic()
        self._record_shape(kind, sql, db.execute(sql).fetchone(), began)

    def _record_shape(self, kind: str, sql: str, row: Any, began: float) -> None:
        self._record(kind=kind, sql=sql, local=self._was_local.get(sql, False), **migrations.facts_of(row, began))

    def _order(self, db: dbapi.Connection, floor: list[int]) -> None:
        orders.order(db, self._random, self._record)
        # A machine's threads wake together, so that they contend for the write lock without holding it constantly.
        time.sleep(_ORDER_SECONDS - (time.monotonic() + self._order_phase) % _ORDER_SECONDS)

    def _batch(self, db: dbapi.Connection, floor: list[int]) -> None:
        batches.commit_one(db, self._record)
        self._pause(3)

    def _link_in_transaction(self, db: dbapi.Connection, floor: list[int]) -> None:
        chain.transact(db, self._random, self._record)
        self._pause(self._random.choice((0, 0.5)))

    def _write_in_bursts(self, db: dbapi.Connection, floor: list[int]) -> None:
        """Wake the threads of all machines together, so that the leader has writes that can share a commit."""
        time.sleep(_BURST_SECONDS - time.monotonic() % _BURST_SECONDS)
        chain.claim_seat(db, int(time.monotonic() / _BURST_SECONDS), self._record)
        for _ in range(2):
            chain.write_alone(db, self._random, self._record)

    def _report_paths(self) -> None:
        """Record what this process logs about its transactions, and the commits that its member has led."""
        counted = collections.Counter[str]()
        with commit_paths.Log() as log:
            while True:
                time.sleep(_REPORT_SECONDS)
                while log.refusals:
                    self._record(kind="error", text=log.refusals.pop())
                try:
                    counts = commit_paths.read(METRICS_HOST)
                except OSError:
                    continue
                # A restarted member counts from zero.
                self._record(kind="commits", paths=counts - counted if counts >= counted else counts)
                counted = counts

    async def _read_async(self) -> None:
        db, sql = await dbaccessor.connect_async(self._directory, local_reads=True), f"{_STATE} -- async"
        while True:
            began = time.monotonic()
            try:
                self._record_read("async", sql, await db.one(sql), began, began, [0])
                query = f"{self._random.choice(migrations.QUERIES)} -- {self._random.choice(('async', 'leader'))}"
                began = time.monotonic()
                self._record_shape("shape async", query, await db.one(query), began)
            except (dbaccessor.NotReady, dbaccessor.NotLeader):
                pass
            except Exception as error:
                self._record(kind="error", text=f"async: {error!r}")
            await asyncio.sleep(self._random.uniform(0, 0.3))

    def _read(self, db: dbapi.Connection, kind: str, floor: list[int], since: float) -> None:
        began, sql = time.monotonic(), f"{_STATE} -- {kind}"
        self._record_read(kind, sql, db.execute(sql).fetchone(), began, since, floor)

    def _record_read(self, kind: str, sql: str, row: Any, began: float, since: float, floor: list[int]) -> None:
        ended, (number, token, is_whole) = time.monotonic(), row
        facts = {"number": number, "token": token, "whole": bool(is_whole), "local": self._was_local.get(sql, False)}
        self._record(kind=kind, began=began, ended=ended, since=since, floor=floor[0], **facts)
        floor[0] = max(floor[0], number)

    def _write(self, db: dbapi.Connection, floor: list[int]) -> None:
        self._transfer(db, floor)
        self._pause(self._random.choice((0, 0, 0.05, 3)))

    def _write_sometimes(self, db: dbapi.Connection, floor: list[int]) -> None:
        if self._random.random() < 0.03:
            self._transfer(db, floor)

    def _transfer(self, db: dbapi.Connection, floor: list[int], *, is_large: bool = False) -> None:
        choose, token, began = self._random, secrets.token_hex(8), time.monotonic()
        (source, target), amount = choose.sample(range(1, ACCOUNTS + 1), 2), choose.randint(1, 99)
        size = choose.choice((10, 10, 10, 5000, 5000, 400_000))  # The large ones fill segments, and cause snapshots.
        try:
            with db.transaction():
                change = "UPDATE head SET number = number + 1, token = ?, weight = weight + ? RETURNING number"
                number = db.execute(change, (token, amount * (target - source))).scalar()
                move = "UPDATE account SET balance = balance + iif(id = ?1, -?3, ?3) WHERE id IN (?1, ?2)"
                db.execute(move, (source, target, amount))
                db.execute("INSERT INTO transfer VALUES (?, ?)", (number, token))
                db.execute("REPLACE INTO receipt VALUES (?, zeroblob(?))", (number, size))
                db.execute("DELETE FROM receipt WHERE number < ?", (number - 20,))
                mib = archives.rewrite(db, number, choose) if is_large else 0
                if choose.random() < 0.02:
                    db.execute("DROP INDEX IF EXISTS extra")
                    db.execute("CREATE INDEX extra ON account (filler, balance)")
        except dbapi.CommitInDoubt:
            self._record(kind="in doubt", token=token)
            raise
        self._record(kind="write", began=began, ended=time.monotonic(), number=number, token=token)
        if mib:
            self._record(kind=f"transaction of {mib} MiB")
        floor[0] = max(floor[0], number)

    def _pause(self, seconds: float) -> None:
        time.sleep(self._random.uniform(0, seconds))

    def _record(self, **facts: object) -> None:
        os.write(self._history, json.dumps(facts).encode() + b"\n")


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        Bank(sys.argv[1], sys.argv[2], int(sys.argv[3])).run()
    os._exit(0)
