"""The replica's rows, types and errors are those of the leader, through every interface."""

import asyncio
import contextlib
import functools
import json
import os
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest
import sqlalchemy

import dbaccessor
from clusters.reader_pair import Pair
from dbaccessor import dbapi
from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.engine_sqlite import EngineSqlite
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.replica_connection import ReplicaConnection
from dbaccessor.dqlite import native
from dbaccessor.sql import statements
from injection.interrupter import Interrupter
from samples import random_queries, random_sql, releases, seeds

NUMBERS = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 2500) "


def outcome(db, sql, values=()):
    try:
        cursor = db.execute(sql, values)
        return cursor.description, repr(cursor.fetchall())
    except dbapi.Error as error:
        return type(error), str(error), error.sqlite_errorcode


@pytest.mark.parametrize("text_factory", [str, bytes])
def test_values_and_errors_are_those_of_the_leader(pair, text_factory):
    pair.local.text_factory = pair.remote.text_factory = text_factory
    pair.remote.executescript("CREATE TABLE d (b BOOLEAN, t DATETIME); INSERT INTO d VALUES (NULL, 1.5), (2, NULL)")
    local = [
        ("SELECT ?, ?, ?, ?, ?, ?, typeof(?3)", (True, 2**63 - 1, b"", "", -0.0, float("inf"))),
        ("SELECT :a, @a, $b", {"a": 1, "b": None}),
        ('SELECT *, rowid, 1 AS "x [y]" FROM d', ()),
        ("SELECT 'a', CAST(x'ff' AS TEXT)", ()),
        (f"{NUMBERS} SELECT iif(i = 1700, CAST(x'ff' AS TEXT), i) FROM n", ()),
        (f"{NUMBERS} SELECT i FROM n LIMIT 2000", ()),
        (f"{NUMBERS} SELECT abs(-9223372036854775807 - (i = 1700)) FROM n", ()),
        ("SELECT value FROM json_each('[1, \"ä\"]')", ()),
    ]
    for sql, values in local:
        assert pair.until_local(functools.partial(outcome, pair.local, sql, values)) == outcome(
            pair.remote, sql, values
        )
    for sql in ("SELECT * FROM missing", "SELECT json('{')", "SELECT (", f"SELECT {', '.join('1' * 2001)}"):
        assert outcome(pair.local, sql) == outcome(pair.remote, sql)
    with pytest.raises(dbapi.Unavailable):
        pair.connect(statement_seconds=0.5).execute(f"{NUMBERS} SELECT count(*) FROM n, n AS b, n AS c, n AS d")


@pytest.mark.parametrize("count", [400, pytest.param(20_000, marks=pytest.mark.long)])
def test_random_queries_are_local_and_get_the_leaders_answers(pair, answers, count):
    pair.remote.executescript(random_queries.SCHEMA)
    pair.remote.executemany(random_queries.INSERT, [(value,) for value in random_queries.VALUES])
    local = pair.connect(stale_seconds=3600)  # So no query goes to the leader for want of a proof.
    local.create_function("here", 0, lambda: 1)
    local.text_factory = pair.remote.text_factory = lambda data: ("text", data)
    failed = 0

    for sql, values in random_queries.take(count, seed=count):
        expected = outcome(pair.remote, sql, values)
        answers.clear()
        assert outcome(local, sql, values) == expected, (sql, values)
        if isinstance(expected[0], type):
            failed += 1
            # The leader repeats a query that fails on the replica, unless it calls a function of the program.
            assert outcome(local, f"{sql} LIMIT -here()", values) == expected, (sql, values)
        else:
            assert answers == [sql]

    assert 0 < failed < count / 2


def play(pair, seed, statements):
    script = random_sql.Script(seed)

    def rows(db, sql):
        with contextlib.suppress(dbapi.Error):
            return list(map(tuple, db.execute(sql).fetchall()))
        return None

    def compared(sql):
        found = rows(pair.local, sql)
        assert outcome(pair.local, sql) == outcome(pair.remote, sql), f"seed {seed}: {sql}"
        return found

    for _ in range(3):
        for sql, values in script.take(statements):
            outcome(pair.remote, sql, values)
        pair.until_local(pair.value)
        random_sql.describe(compared)


def test_random_content_reads_as_on_the_leader(pair, answers):
    play(pair, 1, 25)

    assert len(answers) > 5


@pytest.mark.long
@pytest.mark.timeout(seeds.CONTENT_SECONDS + 900)
def test_random_content_with_fresh_seeds(three, answers):
    for seed in seeds.fresh():
        play(Pair(three, answers), seed, 100)
        print(f"{len(answers)} local answers in the last round", flush=True)


def test_a_streamed_result_keeps_its_state_while_later_reads_see_new_writes(pair):
    endless = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n) SELECT i, a FROM n CROSS JOIN t"
    pair.local.create_function("here", 0, lambda: 1)  # With it, the query waits for the replica.
    cursor = pair.local.execute(f"{endless} WHERE here()")
    pair.local.execute("UPDATE t SET a = 1")

    assert pair.local.execute("SELECT a * here() FROM t").scalar() == 1
    assert cursor.fetchmany(5000)[-1] == (5000, 0)


def test_a_result_with_converters_is_streamed_and_only_other_columns_must_be_utf_8(pair, monkeypatch):
    monkeypatch.setitem(sqlite3.converters, "RAW", lambda data: [data])
    pair.remote.executescript("CREATE TABLE r (v RAW); INSERT INTO r VALUES (CAST(x'ff' AS TEXT))")
    db = pair.connect(detect_types=sqlite3.PARSE_DECLTYPES)
    db.create_function("here", 0, lambda: calls.append(1) or 1)
    calls = []

    cursor = db.execute(f"{NUMBERS} SELECT v, iif(i = 2400, v, here()) FROM n CROSS JOIN r")

    assert len(calls) < 2400 - 1
    assert cursor.fetchmany(2399) == [([b"\xff"], 1)] * 2399
    with pytest.raises(dbapi.OperationalError, match="UTF-8"):
        cursor.fetchone()


@pytest.mark.parametrize("closed", ["cursor", "connection"])
def test_close_ends_a_half_read_query(pair, closed):
    cursor = pair.until_local(lambda: pair.local.execute(f"{NUMBERS} SELECT i FROM n, t"))
    cursor.fetchone()

    (cursor if closed == "cursor" else pair.local).close()
    pair.local._session.reader.close_idle()

    assert not [link for link in Path("/proc/self/fd").iterdir() if pair.name in os.path.realpath(link)]


def test_opening_a_replica_in_a_node_process_runs_no_callback_that_would_discard_an_exception():
    native.load()
    tracer = Interrupter()

    tracer.run(lambda: library.connect(":memory:", 0, Guard())).close()

    files = {Path(point.file).name for point in tracer.passed}
    assert files & {"engine_sqlite.py", "udf_bindings.py"} == {"engine_sqlite.py"}


def test_an_interrupted_stream_does_not_look_complete(pair, monkeypatch):
    cursor = pair.until_local(lambda: pair.local.execute(f"{NUMBERS} SELECT i FROM n"))
    monkeypatch.setattr(EngineSqlite, "fetch", lambda *_: signal.raise_signal(signal.SIGINT))
    with pytest.raises(KeyboardInterrupt):
        cursor.fetchall()

    with pytest.raises(dbapi.OperationalError, match="run the query again"):
        cursor.fetchall()


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("SELECT zeroblob(3e9)", "too big"),
        ("PRAGMA max_page_count = 1; CREATE TABLE t (a)", "this machine's temporary"),
    ],
)
def test_a_query_that_is_too_costly_for_the_replica_spares_the_leader(pair, monkeypatch, script, words):
    with contextlib.closing(sqlite3.connect(":memory:")) as failing:
        monkeypatch.setattr(EngineSqlite, "start", lambda *_: failing.executescript(script))

        with pytest.raises(dbapi.DatabaseError, match=words):
            pair.until_local(pair.value)


def test_declared_types_follow_a_migration(pair):
    query = statements.read("SELECT a, 1, * FROM t").with_types

    for declared in ("MONEY", "POINT(2)"):
        pair.remote.executescript(
            f"DROP TABLE t; CREATE TABLE t (a {declared}); INSERT INTO t SELECT value FROM json_each('{[5] * 1500}')"
        )
        result = pair.until_local(lambda: pair.local._session.run(query, ()))

        assert (result.returned.rows, result.declared_types) == (((5, 1, 5),) * 1500, (declared, "", declared))


def test_a_schema_that_this_sqlite_cannot_read_is_named(pair, monkeypatch, caplog):
    def fail(self):
        raise sqlite3.DatabaseError('malformed database schema (v) - near "ORDER": syntax error')

    pair.local._session.reader.close_idle()
    pair.local.create_function("here", 0, lambda: 1)
    monkeypatch.setattr(ReplicaConnection, "_inspect_schema", fail)

    assert pair.value() == 0
    assert f"cannot read the schema of {pair.name}" in caplog.text
    with pytest.raises(dbapi.DatabaseError, match="local read.*cannot read the schema"):
        pair.local.execute("SELECT here()")


def test_a_query_calls_the_programs_functions_outside_a_transaction(pair):
    class Product:
        value = 1

        def step(self, value):
            self.value *= value

        def finalize(self):
            return self.value

    db = pair.local
    db.create_function("inverse", 1, lambda value: 1 / value)
    db.create_aggregate("product", 1, Product)
    db.create_collation("backwards", lambda a, b: (a < b) - (a > b))

    assert db.execute("SELECT product(inverse(column1)) FROM (VALUES (2), (4))").scalar() == 1 / 8
    assert db.execute("SELECT 'a' < 'b' COLLATE backwards").scalar() == 0
    with pytest.raises(dbapi.OperationalError, match="user-defined function raised"):
        db.execute("SELECT inverse(a) FROM t")
    with pytest.raises(dbapi.NotSupportedError):
        db.execute("UPDATE t SET a = inverse(2)")
    with pytest.raises(dbapi.OperationalError, match="no such function"):
        pair.connect().execute("SELECT inverse(2)")


def test_another_build_of_sqlite_runs_only_the_queries_with_the_programs_functions(pair, answers, caplog):
    reader = pair.local._session.reader
    pair.local.create_function("here", 0, lambda: 1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reader._attachment, "_build", ("3.0.0", *library.build()[1:]))
        reader._attachment._replica_client.close()
        answers.clear()

        assert [pair.local.execute("SELECT here()").scalar(), pair.value(), pair.value()] == [1, 0, 0]
        assert answers == ["SELECT here()"]
        assert any("3.0.0" in line and library.build()[0] in line for line in caplog.messages)
    reader._attachment._replica_client.close()  # A new leader has this effect.

    assert pair.until_local(pair.value) == 0


def test_connect_async_reads_and_streams_locally(pair, answers):
    with asyncio.Runner() as loop:
        db = loop.run(dbaccessor.connect_async(**pair.arguments, stale_seconds=3600))
        bounded = pair.connect(stale_seconds=3600)

        async def stream():
            return [row["i"] async for row in db.stream(f"{NUMBERS} SELECT i FROM n")]

        assert pair.until_local(lambda: loop.run(stream())) == list(range(1, 2501))
        loop.run(db.execute("UPDATE t SET a = 1"))
        assert pair.value(bounded) == loop.run(db.scalar("SELECT a FROM t")) == 1
        assert len(pair.until_local(lambda: loop.run(db.read(f"{NUMBERS} SELECT i FROM n")))) == 2500
        with pytest.raises(dbaccessor.NotReady):
            loop.run(db.read(f"{NUMBERS} SELECT count(*) FROM n, n AS b, n AS c, n AS d", deadline_seconds=0.1))
        with pytest.raises(dbaccessor.Refused, match="not a query"):
            loop.run(db.read("DELETE FROM t"))
        loop.run(db.__aexit__())


def test_sqlalchemy_reads_locally_with_its_regexp(pair):
    query = {"directory": pair.arguments["directory"], "local_reads": "true", "stale_seconds": "0"}
    engine = sqlalchemy.create_engine(sqlalchemy.URL.create("dbaccessor", database=pair.name, query=query))
    with engine.connect() as db:
        assert pair.until_local(lambda: db.exec_driver_sql("SELECT 'abc' REGEXP 'b', a FROM t").one()) == (1, 0)
    engine.dispose()


# A query with a function of the program runs only on the replica.
COUNTING = """
import json, sys, dbaccessor
db = dbaccessor.connect(**json.loads(sys.argv[1]), autocommit=True, wait_seconds=60)
db.create_function("here", 0, lambda: 1)
for _ in range(3):
    db.execute("UPDATE t SET a = a + 1")
    print(db.execute("SELECT a FROM t WHERE here()").scalar())
print(dbaccessor.__version__)
"""


@pytest.mark.parametrize("released", releases.SUPPORTED, indirect=True)
def test_a_released_program_reads_the_replica_of_a_new_member(pair, released, request):
    line = [sys.executable, "-c", COUNTING, json.dumps(pair.arguments)]

    said = subprocess.check_output(line, env={"PYTHONPATH": str(released)}, text=True, timeout=100)

    assert said.split() == ["1", "2", "3", request.node.callspec.params["released"]]
