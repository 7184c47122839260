"""Defines the benchmark application's databases, operations and workloads. Both sides run the same SQL."""

from __future__ import annotations

import random
from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final, NamedTuple

import psycopg

import dbaccessor

BLOG: Final = "main"
# The number of tables in each of the other databases. All operations use the `item` table.
TABLES: Final = {"narrow": 1, "wide": 300}
PROCESSES: Final = 4
THREADS: Final = 4
BURST_WRITES: Final = 200
CREATED: Final = "created TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP"
VISIT_SQL: Final = "UPDATE item SET visits = visits + 1 WHERE id = ?"

_STEPS_OF_LONG_TRANSACTION: Final = 10
# How much one call of an operation adds to `item.visits`.
VISITS: Final = {
    **dict.fromkeys(("visit", "transact", "contend"), 1),
    "transact_long": _STEPS_OF_LONG_TRANSACTION,
    "burst": BURST_WRITES,
}

_ROWS_PER_WRITER: Final = 500
_CONTENDED_ROWS: Final = 10
_UP_TO: Final = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {}) INSERT INTO"
_BODY: Final = "word " * 40
_BLOG_SCHEMA: Final = (
    f"CREATE TABLE author (id INTEGER PRIMARY KEY, name TEXT, visits INTEGER, {CREATED})",
    f"CREATE TABLE post (id INTEGER PRIMARY KEY, author_id INTEGER, title TEXT, body TEXT, {CREATED})",
    (
        "CREATE TABLE remark (id INTEGER PRIMARY KEY, post_id INTEGER, text TEXT, score DOUBLE PRECISION,"
        f" flags INTEGER, {CREATED})"
    ),
    "CREATE INDEX remark_post ON remark (post_id)",
    f"CREATE TABLE reading (sensor INTEGER, unit TEXT, value DOUBLE PRECISION, {CREATED})",
    f"{_UP_TO.format(200)} author (id, name, visits) SELECT i, 'author ' || i, 0 FROM n",
    f"{_UP_TO.format(1000)} post (id, author_id, title, body) SELECT i, i / 6 + 1, 'post ' || i, '{_BODY}' FROM n",
    (
        f"{_UP_TO.format(10_000)} remark (id, post_id, text, score, flags)"
        " SELECT i, (i + 9) / 10, 'this is the text of remark ' || i, i / 3.0, i FROM n"
    ),
    "ANALYZE",
)
_READINGS: Final = [(n, f"unit number {n}", n / 7) for n in range(500)]


class Workload(NamedTuple):
    """One measured workload, whose `operation` is repeated by every thread of every process.

    `operation` is a method of `Operations`, "show_page" or "burst".

    Our callers run on a follower's host. With `on_leader`, they do not read from its replica. With `is_remote`, they
    run on another machine, as a related application does. With `is_concurrent`, they use BEGIN CONCURRENT.
    """

    operation: str
    database: str = BLOG
    processes: int = 1
    threads: int = 1
    named_rows: bool = False
    beside_writer: bool = False
    on_leader: bool = False
    is_remote: bool = False
    pause_seconds: float = 0
    is_concurrent: bool = False


_MANY_WRITERS: Final = Workload("transact", "narrow", processes=PROCESSES, threads=THREADS)
_CONTENDERS: Final = _MANY_WRITERS._replace(operation="contend")
WORKLOADS: Final = {
    "autocommit, 1 table": Workload("visit", "narrow"),
    "autocommit, 300 tables": Workload("visit", "wide"),
    "transaction, 1 table": Workload("transact", "narrow"),
    "transaction, 300 tables": Workload("transact", "wide"),
    "transaction of 50 statements": Workload("transact_long", "narrow"),
    "4 processes' autocommit": Workload("visit", "narrow", processes=PROCESSES),
    "4 processes' transactions": Workload("transact", "narrow", processes=PROCESSES),
    "16 writers' autocommit, 1 table": Workload("visit", "narrow", processes=PROCESSES, threads=THREADS),
    "16 writers' autocommit, 300 tables": Workload("visit", "wide", processes=PROCESSES, threads=THREADS),
    "16 writers' transactions, 1 table": _MANY_WRITERS,
    "16 writers' transactions, 300 tables": Workload("transact", "wide", processes=PROCESSES, threads=THREADS),
    "16 writers' concurrent transactions": _MANY_WRITERS._replace(is_concurrent=True),
    "16 writers' transactions on 10 rows": _CONTENDERS,
    "16 writers' concurrent transactions on 10 rows": _CONTENDERS._replace(is_concurrent=True),
    f"burst of {BURST_WRITES} asyncio writes": Workload("burst", "narrow"),
    "executemany of 500 rows": Workload("insert_many"),
    "point read": Workload("read_row"),
    "point read with a writer": Workload("read_row", beside_writer=True),
    "10,000 tuples": Workload("read_rows"),
    "10,000 named rows": Workload("read_rows", named_rows=True),
    "Django page": Workload("show_page"),
    "point read without local reads": Workload("read_row", on_leader=True),
    "10,000 named rows without local reads": Workload("read_rows", named_rows=True, on_leader=True),
    "remote autocommit": Workload("visit", "narrow", is_remote=True),
    "remote transaction": Workload("transact", "narrow", is_remote=True),
    "remote 16 writers' transactions": _MANY_WRITERS._replace(is_remote=True),
    "remote 16 writers' concurrent transactions": _MANY_WRITERS._replace(is_remote=True, is_concurrent=True),
    "remote 16 writers' transactions on 10 rows": _CONTENDERS._replace(is_remote=True),
    "remote 16 writers' concurrent transactions on 10 rows": _CONTENDERS._replace(is_remote=True, is_concurrent=True),
    "remote point read": Workload("read_row", is_remote=True),
    "remote 10,000 tuples": Workload("read_rows", is_remote=True),
    "remote 10,000 named rows": Workload("read_rows", named_rows=True, is_remote=True),
}
# `large_transaction` measures this one, and only without added latency.
LARGE_TRANSACTION: Final = "one 32 MiB transaction"
NAMES: Final = (*WORKLOADS, LARGE_TRANSACTION)
# These also run on a plain file.
ON_FILE: Final = (
    "autocommit, 1 table",
    "transaction, 1 table",
    "transaction of 50 statements",
    "executemany of 500 rows",
    "point read",
    "10,000 tuples",
)
BACKGROUND_WRITER: Final = Workload("update_author", pause_seconds=0.01)


def choose(names: Collection[str], texts: Sequence[str]) -> list[str]:
    """Return the workload names that contain one of `texts`, or all if there is no text. Raises ValueError."""
    for text in texts:
        if not any(text in name for name in names):
            raise ValueError(f'no workload name contains "{text}". Choose from: {"; ".join(names)}')
    return [name for name in names if not texts or any(text in name for text in texts)]


def fill(db: Any, database: str) -> None:
    """Create the tables and rows of a database, on a connection of any driver."""
    key = "BIGSERIAL" if isinstance(db, psycopg.Connection) else "INTEGER"
    with db.transaction():
        for statement in _BLOG_SCHEMA if database == BLOG else _item_schema(TABLES[database], key):
            db.execute(statement)


def _item_schema(tables: int, key: str) -> Iterator[str]:
    for table in ("item", *(f"other_{n}" for n in range(1, tables))):
        yield (
            f"CREATE TABLE {table} (id {key} PRIMARY KEY, owner INTEGER NOT NULL, name VARCHAR(100) NOT NULL,"
            f" note TEXT, visits INTEGER NOT NULL DEFAULT 0, state VARCHAR(20), score DOUBLE PRECISION, {CREATED})"
        )
        for column in ("owner", "name"):
            yield f"CREATE INDEX {table}_{column} ON {table} ({column})"
    rows = PROCESSES * THREADS * _ROWS_PER_WRITER
    yield f"{_UP_TO.format(rows)} item (owner, name, note) SELECT i, 'item ' || i, '{'word ' * 14}' FROM n"
    yield "ANALYZE item"


def count_visits(db: Any) -> int:
    return int(db.execute("SELECT sum(visits) FROM item").fetchone()[0])


class Operations:
    """One thread's work on a connection with autocommit. Only in `contend` do different writers share an item."""

    def __init__(self, db: Any, writer: int) -> None:
        self._db = db
        self._placeholder = "%s" if isinstance(db, psycopg.Connection) else "?"
        self._items = range(1 + writer * _ROWS_PER_WRITER, 1 + (writer + 1) * _ROWS_PER_WRITER)

    def visit(self) -> None:
        self._run(VISIT_SQL, random.choice(self._items))

    @dbaccessor.retry_conflicts
    def transact(self) -> None:
        with self._db.transaction():
            self._run_five_statements()

    def transact_long(self) -> None:
        with self._db.transaction():
            for _ in range(_STEPS_OF_LONG_TRANSACTION):
                self._run_five_statements()

    def contend(self) -> None:
        self._read_and_write(random.randint(1, _CONTENDED_ROWS))

    def insert_many(self) -> None:
        sql = "INSERT INTO reading (sensor, unit, value) VALUES (?, ?, ?)".replace("?", self._placeholder)
        with self._db.transaction():
            self._db.cursor().executemany(sql, _READINGS)

    def update_author(self) -> None:
        self._run("UPDATE author SET visits = visits + 1 WHERE id = 200")

    def read_row(self) -> None:
        self._run("SELECT name, visits FROM author WHERE id = ?", random.randrange(1, 200)).fetchone()

    def read_rows(self) -> None:
        self._run("SELECT id, text FROM remark").fetchall()

    @dbaccessor.retry_conflicts
    def _read_and_write(self, item: int) -> None:
        lock = " FOR UPDATE" if isinstance(self._db, psycopg.Connection) else ""
        with self._db.transaction():
            (visits,) = self._run(f"SELECT visits FROM item WHERE id = ?{lock}", item).fetchone()
            self._run("UPDATE item SET visits = ? WHERE id = ?", visits + 1, item)

    def _run_five_statements(self) -> None:
        one, other = random.choices(self._items, k=2)
        name = f"item {random.getrandbits(32)}"
        run = self._run
        run("SELECT id, owner, name, note, visits, state, score, created FROM item WHERE id = ?", one).fetchone()
        run("SELECT id, name FROM item WHERE owner = ? LIMIT 3", other).fetchall()
        run("INSERT INTO item (owner, name, note) VALUES (?, ?, ?) RETURNING id", one, name, "a note").fetchone()
        run(VISIT_SQL, one)
        run("UPDATE item SET score = ? WHERE id = ?", random.random(), other)

    def _run(self, sql: str, *values: object) -> Any:
        return self._db.execute(sql.replace("?", self._placeholder), values)
