"""The guards on a replica query. They apply even to a statement that statement validation would reject."""

from __future__ import annotations

import contextlib
import ctypes
import dataclasses
import enum
import gc
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from dbaccessor import errors
from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.queries import PART_ROWS, LocalQuery, OpenResults, PartWithInvalidText, Streamed
from dbaccessor.client.local_reads.replica_connection import ReplicaConnection
from dbaccessor.dqlite import library_file
from dbaccessor.sql import statements
from dbaccessor.sql.values import InvalidText

NUMBERS = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n) "


@pytest.fixture
def writer(tmp_path: Path):
    with contextlib.closing(sqlite3.connect(tmp_path / "replica", isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (a); INSERT INTO t VALUES (1)")
        yield db


@pytest.fixture
def connect(writer, tmp_path: Path):
    """Opens the replica with these definitions."""
    with contextlib.ExitStack() as opened:
        yield lambda *defined: opened.enter_context(
            contextlib.closing(ReplicaConnection(tmp_path / "replica", defined))
        )


def rows_of(connection: ReplicaConnection, sql: str, *values):
    return connection.run(LocalQuery(statements.read(sql), values, timeout_seconds=30), release=lambda: None).rows


@pytest.fixture
def run(connect):
    def run(sql: str, seconds: float = 30):
        statement = dataclasses.replace(statements.read("SELECT 1"), sql=sql)
        return connection.run(LocalQuery(statement, (), timeout_seconds=seconds), release=lambda: run.ended.append(sql))

    run.ended = []
    connection = connect()
    return run


@pytest.mark.parametrize(
    "sql",
    [
        "DELETE FROM t",
        "WITH x AS (SELECT 1) INSERT INTO t SELECT * FROM x RETURNING a",
        "CREATE TEMP TABLE u (a)",
        "ATTACH '{folder}/other' AS other",
        "VACUUM INTO '{folder}/other'",
        "PRAGMA query_only = OFF",
        "PRAGMA wal_checkpoint(TRUNCATE)",
        "BEGIN",
        "SELECT load_extension('{folder}/other')",
        "SELECT sqlite_version()",
        "SELECT file FROM pragma_database_list",
    ],
    ids=lambda sql: sql[:40],
)
def test_statements_that_write_attach_or_describe_the_replica_raise(run, writer, tmp_path: Path, sql: str):
    with pytest.raises(sqlite3.Error):
        run(sql.format(folder=tmp_path))

    assert run("SELECT a FROM t").rows == ((1,),)
    assert not (tmp_path / "other").exists()


def test_a_boolean_column_is_read_as_stored(run, writer):
    writer.execute("ALTER TABLE t ADD b BOOLEAN")

    assert set(run("SELECT b FROM t").rows) == {(None,)}


def test_endless_query_stops_at_its_deadline_even_while_streaming(run):
    with pytest.raises(errors.NotReady, match="did not finish in time"):
        run(f"{NUMBERS} SELECT count(*) FROM n", 0.01)
    rows = run(f"{NUMBERS} SELECT i FROM n WHERE i < 1500", 0.3)
    with pytest.raises(errors.NotReady, match="did not finish in time"):
        list(rows.parts)

    assert len(run.ended) == 2
    assert run("SELECT a FROM t").rows


def test_an_exception_of_a_signal_handler_is_not_lost(run):
    before = signal.signal(signal.SIGVTALRM, signal.default_int_handler)
    try:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.05)
        with pytest.raises(KeyboardInterrupt):
            run(f"{NUMBERS} SELECT count(*) FROM n")
    finally:
        signal.signal(signal.SIGVTALRM, before)


def test_an_exception_of_a_signal_handler_within_an_sql_function_is_not_lost(connect):
    def handler(*_):
        raise TimeoutError

    def define(db):
        db.create_function("interrupted", 0, lambda: signal.raise_signal(signal.SIGUSR1))

    connection = connect(define)
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(TimeoutError):
            rows_of(connection, "SELECT interrupted()")
    finally:
        signal.signal(signal.SIGUSR1, before)

    assert not connection.is_open


UNDER_GEVENT = """
import gevent.monkey; gevent.monkey.patch_all()
import pathlib, sys
from dbaccessor.sql import statements
from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.queries import LocalQuery
from dbaccessor.client.local_reads.replica_connection import ReplicaConnection

with gevent.Timeout(0.05, False):
    connection = ReplicaConnection(pathlib.Path(sys.argv[1]), ())
    connection.run(LocalQuery(statements.read(sys.argv[2]), (), timeout_seconds=20), release=lambda: None)
"""


def test_under_gevent_a_long_query_lets_a_timeout_end_it(writer, tmp_path: Path):
    line = [sys.executable, "-c", UNDER_GEVENT, tmp_path / "replica", f"{NUMBERS} SELECT count(*) FROM n"]

    subprocess.run(line, env={"PYTHONPATH": ":".join(sys.path)}, timeout=60, check=True)


def test_a_large_result_comes_in_parts_and_frees_its_connection_when_dropped(run):
    rows = run(f"{NUMBERS} SELECT i FROM n")

    assert isinstance(rows, Streamed)
    assert [next(rows.parts)[0], next(rows.parts)[0]] == [(1,), (PART_ROWS + 1,)]
    assert not run.ended
    del rows
    assert len(run.ended) == 1


@pytest.mark.parametrize("between", ["SELECT 1", "SELECT a FROM t", "SELECT missing FROM t"])
def test_a_cached_query_follows_a_view_without_a_table(run, writer, between: str):
    for name in "xyz":
        writer.executescript(
            f"DROP VIEW IF EXISTS v; CREATE VIEW v AS SELECT column1 AS {name} FROM (VALUES ('{name}'))"
        )
        with contextlib.suppress(sqlite3.OperationalError):
            run(between)

        assert [dict(run("SELECT * FROM v").one()) for _ in range(3)] == [{name: name}] * 3


def test_a_cached_query_follows_the_columns_of_its_table(run, writer):
    run("SELECT * FROM t")

    writer.executescript("ALTER TABLE t ADD b DEFAULT 2; ALTER TABLE t DROP a")
    writer.execute(f"{NUMBERS} INSERT INTO t SELECT 2 FROM n LIMIT {PART_ROWS}")

    assert list(map(dict, run("SELECT * FROM t"))) == [{"b": 2}] * (PART_ROWS + 1)


def test_a_closed_result_frees_its_connection_and_does_not_look_complete(run):
    results = OpenResults()
    rows = run(f"{NUMBERS} SELECT i FROM n")
    results.add(rows)

    results.close()

    assert len(run.ended) == 1
    with pytest.raises(errors.Refused, match="closed before all rows were fetched"):
        next(rows.parts)


def test_a_result_in_a_reference_cycle_leaves_a_usable_connection(writer, tmp_path: Path):
    def leave_half_read():
        connection = ReplicaConnection(tmp_path / "replica", ())
        query = statements.read(f"{NUMBERS} SELECT i FROM n")
        cycle = [connection.run(LocalQuery(query, (), timeout_seconds=30), release=lambda: idle.append(connection))]
        cycle.append(cycle)

    idle = []
    leave_half_read()
    gc.collect()

    with contextlib.closing(idle.pop()) as connection:
        assert rows_of(connection, "SELECT a FROM t") == ((1,),)


def test_values_of_every_width_pass_as_parameters_arguments_and_results(connect):
    connection = connect(lambda db: db.create_function("same", 1, lambda value: value))
    integers = [sign * 2**bits + step for bits in range(63) for sign in (1, -1) for step in (-1, 0)]
    texts = [unit * size for unit in ("a", "😀", b"\0") for size in (0, 1, 31, 32, 255, 256, 65535, 65536, 1 << 20)]

    for value in (*integers, *texts, 2**63 - 1, -(2**63), None, 0.1, 5e-324, float("-inf")):
        assert rows_of(connection, "SELECT ?1, same(?1)", value) == ((value, value),)
    assert rows_of(connection, f"VALUES ({', '.join('?' * 300)})", *range(300)) == (tuple(range(300)),)


def test_a_subclass_is_bound_as_its_base_and_no_adapter_runs_again(connect, monkeypatch):
    monkeypatch.setitem(sqlite3.adapters, (bool, sqlite3.PrepareProtocol), str)
    members = [enum.Enum("Choice", {"ONE": value}, type=type(value)).ONE for value in (7, 0.5, "a", b"b")]

    found = rows_of(connect(), "SELECT ?, ?, ?, ?, ?, ?", True, None, *members)

    assert repr(found) == "((1, None, 7, 0.5, 'a', b'b'),)"


def test_large_rows_fill_their_parts_and_mark_an_invalid_text(run):
    rows = run(f"{NUMBERS} SELECT iif(i = 1500, CAST(x'ff' AS TEXT), 'ä'), zeroblob(2000) FROM n LIMIT 2001")

    parts = list(rows.parts)

    assert [(len(part), type(part)) for part in parts] == [(1000, list), (1000, PartWithInvalidText), (1, list)]
    assert [type(text) for text, _ in parts[1][498:501]] == [str, InvalidText, str]


def test_more_queries_than_the_cache_holds_each_get_their_own_result(run):
    for n in (*range(300), *range(300, 0, -1)):
        assert run(f"SELECT a + {n} FROM t").scalar() == n + 1


class Sum:
    total = 0

    def step(self, value):
        self.total += value

    def inverse(self, value):
        self.total -= value

    def value(self):
        return self.total

    finalize = value


def define_all_kinds(db):
    db.create_function("evaluated", 1, {"list": [], "large": 2**63, "buffer": bytearray(b"a")}.__getitem__)
    db.create_aggregate("added", 1, Sum)
    db.create_window_function("moving", 1, Sum)
    db.create_collation("by_number", lambda left, right: (int(left) - int(right)) * 2**70)


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("SELECT evaluated('buffer')", [b"a"]),
        ("SELECT added(value) * added(1) FROM json_each('[1, 2, 3]') GROUP BY value % 2", [2, 8]),
        ("SELECT added(a) FROM t WHERE 0", [None]),
        ("SELECT moving(value) OVER (ROWS 1 PRECEDING) FROM json_each('[1, 2, 3, 4]') LIMIT 3", [1, 3, 5]),
        ("SELECT '9' < '10' COLLATE by_number UNION ALL SELECT '1' = '01' COLLATE by_number", [1, 1]),
    ],
)
def test_the_programs_definitions_work_as_in_sqlite3(connect, sql: str, expected):
    connection = connect(define_all_kinds)

    for _ in range(2):
        assert [value for (value,) in rows_of(connection, sql)] == expected


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ("evaluated('missing')", "user-defined function raised exception"),
        ("evaluated('list')", "user-defined function raised exception"),
        ("evaluated('large')", "too big"),
        ("evaluated(CAST(x'ff' AS TEXT))", "not valid UTF-8|user-defined"),
        ("added(column1)", "aggregate's 'step' method raised error"),
    ],
)
def test_a_failed_definition_leaves_nothing_for_the_next_query(connect, value: str, words: str):
    connection = connect(define_all_kinds)
    with pytest.raises((sqlite3.Error, errors.Refused), match=words):
        rows_of(connection, f"SELECT {value} FROM (VALUES (5), ('a'))")

    assert rows_of(connection, "SELECT added(a) FROM t") == ((1,),)


def test_a_query_without_memory_leaves_the_unfinished_one_as_it_was(writer, tmp_path: Path):
    engine = ctypes.CDLL(library_file.path())
    with contextlib.closing(library.connect(str(tmp_path / "replica"), 0, Guard())) as db:
        db.start(statements.read(f"{NUMBERS} SELECT i FROM n CROSS JOIN t"), ())
        engine.sqlite3_hard_heap_limit64(ctypes.c_int64(400_000_000))
        try:
            with pytest.raises(MemoryError):
                db.query("SELECT zeroblob(500000000 + a) FROM t")
        finally:
            engine.sqlite3_hard_heap_limit64(ctypes.c_int64(0))
            engine.sqlite3_soft_heap_limit64(ctypes.c_int64(0))  # The hard limit has set this one too.

        assert db.fetch()[:1] == [(PART_ROWS + 1,)]
        db.end()
        assert writer.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone() == (0, 0, 0)
