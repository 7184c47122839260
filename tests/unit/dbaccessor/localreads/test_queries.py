"""The guards of a query on the copy. They hold even for a statement that the check of statements would refuse."""

from __future__ import annotations

import contextlib
import dataclasses
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from dbaccessor import errors
from dbaccessor.dqlite import statements
from dbaccessor.localreads.queries import PART_ROWS, CopyConnection, OpenResults, Streamed

NUMBERS = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n) "


@pytest.fixture
def writer(tmp_path: Path):
    with contextlib.closing(sqlite3.connect(tmp_path / "copy", isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (a); INSERT INTO t VALUES (1)")
        yield db


@pytest.fixture
def run(writer, tmp_path: Path):
    def run(sql: str, seconds: float = 30):
        statement = dataclasses.replace(statements.read("SELECT 1"), sql=sql)
        return connection.run(statement, (), seconds, bool, lambda: run.ended.append(sql))

    run.ended = []
    with contextlib.closing(CopyConnection(tmp_path / "copy", ())) as connection:
        yield run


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
        f"SELECT {', '.join('1' * 501)}",
    ],
    ids=lambda sql: sql[:40],
)
def test_what_writes_attaches_or_describes_the_copy_raises(run, writer, tmp_path: Path, sql: str):
    with pytest.raises(sqlite3.Error):
        run(sql.format(folder=tmp_path))

    assert run("SELECT a FROM t").rows == ((1,),)
    assert not (tmp_path / "other").exists()


def test_a_column_whose_values_libdqlite_changes_leaves_the_database_to_the_leader(run, writer):
    assert run("SELECT a FROM t").rows
    writer.execute("ALTER TABLE t ADD b BOOLEAN")

    for _ in range(2):
        with pytest.raises(sqlite3.NotSupportedError):
            run("SELECT a FROM t")


@pytest.mark.parametrize("value", ["a || ''", "CAST(a AS TEXT)", "sum(a)", "(SELECT 1 FROM json_each(1))", "printed"])
def test_another_build_of_sqlite_computes_nothing_that_may_differ_even_in_a_view(writer, tmp_path: Path, value: str):
    query = statements.read("SELECT max(b), count(*) FROM v WHERE coalesce(b, ?) > 0")
    writer.executescript("CREATE VIEW v AS SELECT a + 1 AS b FROM t; ALTER TABLE t ADD printed TEXT AS (a / 3.0)")
    with contextlib.closing(CopyConnection(tmp_path / "copy", (), is_other_build=True)) as connection:
        assert connection.run(query, (0,), 30, bool, bool).rows == ((2, 1),)
        writer.executescript(f"DROP VIEW v; CREATE VIEW v AS SELECT {value} AS b FROM t")

        for _ in range(2):
            with pytest.raises(sqlite3.DatabaseError):
                connection.run(query, (0,), 30, bool, bool)


@pytest.mark.parametrize(
    ("operand", "values"), [("?", (0.1,)), ("?", ("69.195411",)), ("?", ("-1E5",)), ("1.0", ()), ("'69.195411'", ())]
)
def test_another_build_of_sqlite_converts_no_real_for_a_comparison(writer, tmp_path: Path, operand: str, values):
    with contextlib.closing(CopyConnection(tmp_path / "copy", (), is_other_build=True)) as connection:
        for plain in (1, "1", "10.0.0.1"):
            assert connection.run(statements.read("SELECT a FROM t WHERE a <= ?"), (plain,), 30, bool, bool).rows

        with pytest.raises(sqlite3.NotSupportedError):
            connection.run(statements.read(f"SELECT a FROM t WHERE a <= {operand}"), values, 30, bool, bool)


def test_an_endless_query_ends_at_its_deadline_also_while_it_streams(run):
    with pytest.raises(errors.NotReady, match="did not end in time"):
        run(f"{NUMBERS} SELECT count(*) FROM n", 0.01)
    rows = run(f"{NUMBERS} SELECT i FROM n WHERE i < 1500", 0.3)
    with pytest.raises(errors.NotReady, match="did not end in time"):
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


def test_an_exception_of_a_signal_handler_within_an_sql_function_is_not_lost(writer, tmp_path: Path):
    def handler(*_):
        raise TimeoutError

    def define(db):
        db.create_function("interrupted", 0, lambda: signal.raise_signal(signal.SIGUSR1))

    connection = CopyConnection(tmp_path / "copy", (define,))
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(TimeoutError):
            connection.run(statements.read("SELECT interrupted()"), (), 30, bool, bool)
    finally:
        signal.signal(signal.SIGUSR1, before)

    assert not connection.is_open


UNDER_GEVENT = """
import gevent.monkey; gevent.monkey.patch_all()
import pathlib, sys
from dbaccessor.dqlite import statements
from dbaccessor.localreads.queries import CopyConnection

with gevent.Timeout(0.05, False):
    CopyConnection(pathlib.Path(sys.argv[1]), ()).run(statements.read(sys.argv[2]), (), 20, bool, bool)
"""


def test_under_gevent_a_long_query_lets_a_timeout_end_it(writer, tmp_path: Path):
    line = [sys.executable, "-c", UNDER_GEVENT, tmp_path / "copy", f"{NUMBERS} SELECT count(*) FROM n"]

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
    rows = results.add(run(f"{NUMBERS} SELECT i FROM n"))

    results.close()

    assert len(run.ended) == 1
    with pytest.raises(errors.Refused, match="closed before all rows were fetched"):
        next(rows.parts)
