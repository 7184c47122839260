"""The DB-API on one real member, compared with sqlite3 where possible."""

import asyncio
import contextlib
import gc
import os
import sqlite3
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.client.aio import pool
from dbaccessor.dqlite.protocol import large_result

TABLE = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE)"
INSERT = "INSERT INTO t (name) VALUES (?)"


@pytest.fixture
def db(empty):
    with contextlib.closing(dbaccessor.connect(**empty)) as connection:
        connection.executescript(TABLE)
        yield connection


@pytest.fixture
def other(empty):
    with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as connection:
        yield connection


def names(connection):
    return [row["name"] for row in connection.execute("SELECT name FROM t ORDER BY id")]


def test_a_write_begins_a_transaction_that_others_see_after_the_commit(db, other):
    assert (names(db), db.in_transaction) == ([], False)

    cursor = db.execute(INSERT, ("a",))

    assert (cursor.lastrowid, cursor.rowcount, cursor.description) == (1, 1, None)
    assert (names(db), names(other)) == (["a"], [])
    db.commit()
    assert (names(other), db.in_transaction) == (["a"], False)


def test_rollback_close_and_garbage_collection_release_the_write_lock(db, other, empty):
    db.execute("DROP TABLE t")
    db.rollback()
    db.execute(INSERT, ("closed",))
    db.close()
    dbaccessor.connect(**empty).execute(INSERT, ("forgotten",))
    gc.collect()

    other.execute(INSERT, ("kept",))

    assert names(other) == ["kept"]
    with pytest.raises(dbapi.ProgrammingError, match="closed database"):
        db.execute("SELECT 1")


def test_a_transaction_block_nests_as_a_savepoint(db, other):
    with other.transaction():
        other.execute(INSERT, ("a",))
        with pytest.raises(dbapi.IntegrityError), other.transaction():
            other.execute(INSERT, ("b",))
            other.execute(INSERT, ("a",))
        other.execute(INSERT, ("c",))

    assert names(db) == ["a", "c"]


def test_after_sqlite_has_rolled_back_nothing_runs_until_rollback(db):
    db.execute(INSERT, ("a",))
    with pytest.raises(dbapi.IntegrityError):
        db.execute("INSERT OR ROLLBACK INTO t (name) VALUES ('a')")

    for call in (lambda: db.execute(INSERT, ("b",)), db.commit):
        with pytest.raises(dbapi.OperationalError, match="was rolled back") as raised:
            call()
        assert not isinstance(raised.value, dbapi.Unavailable)

    assert names(db) == []


def test_pragma_does_not_leak_to_the_next_user_of_a_connection(db, other, monkeypatch):
    monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", 60)
    note = "INSERT INTO t (name) SELECT ? || secure_delete FROM pragma_secure_delete"
    db.execute("PRAGMA secure_delete = ON")
    db.execute(note, ["own: "])
    db.commit()

    other.execute(note, ["other: "])

    assert names(db) == ["own: 1", "other: 2"]


@pytest.mark.parametrize("has_room", [True, False])
def test_large_result_is_spooled_to_a_file_if_there_is_room(db, monkeypatch, has_room):
    monkeypatch.setattr(large_result, "MEMORY_BYTES", 100_000)
    monkeypatch.setattr(large_result, "_MIN_FREE_BYTES", 0 if has_room else 1 << 60)
    query = (
        "WITH RECURSIVE n (i) AS (VALUES (0) UNION ALL SELECT i + 1 FROM n WHERE i < 200)"
        " SELECT i, zeroblob(50000), iif(i = 200, CAST(x'ff' AS TEXT), 'é') FROM n"
    )
    tracemalloc.start()
    try:
        cursor = db.execute(query)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert (peak_bytes < 5_000_000) == has_room
    assert cursor.fetchmany(200) == [(i, bytes(50000), "é") for i in range(200)]
    with pytest.raises(dbapi.OperationalError, match="UTF-8"):
        cursor.fetchone()
    with db.transaction():
        assert len(db.execute(f"{query} LIMIT 200").fetchall()) == 200


def fail_at_a_deferred_key(db):
    db.executescript("PRAGMA foreign_keys = ON; CREATE TABLE child (t REFERENCES t DEFERRABLE INITIALLY DEFERRED)")
    db.execute("INSERT INTO child VALUES (7)")
    return dbapi.IntegrityError


def fail_at_the_idle_limit(db):
    db.execute(INSERT, ("lost",))
    connection = db._session.transaction.replayable.connection
    connection.used_at -= 3600
    connection.beat(60)
    return dbapi.Unavailable


@pytest.mark.parametrize("fail", [fail_at_a_deferred_key, fail_at_the_idle_limit])
def test_a_failed_commit_keeps_failing_until_rollback(db, fail):
    error = fail(db)

    for commit in (db.commit, db.commit, lambda: db.execute("COMMIT"), lambda: db.executescript("END")):
        with pytest.raises(error):
            commit()
        assert (names(db), db.in_transaction) == ([], False)
    db.rollback()
    db.commit()


@pytest.mark.parametrize("method", ["execute", "executescript"])
def test_new_work_after_a_failed_commit_needs_no_rollback(db, other, method):
    with pytest.raises(fail_at_the_idle_limit(db)):
        db.commit()

    getattr(db, method)("INSERT INTO t (name) VALUES ('new')")
    db.commit()

    assert names(other) == ["new"]


def test_a_transaction_block_decorates_a_function_and_works_in_an_exit_stack(db, other):
    add = other.transaction()(lambda name: other.execute(INSERT, (name,)) and other.in_transaction)

    assert add("a") and add("b")
    with contextlib.ExitStack() as stack:
        stack.enter_context(block := other.transaction()).execute(INSERT, ("c",))
        assert hasattr(block, "__exit__") and hasattr(other, "__exit__")

    assert names(db) == ["a", "b", "c"]


def test_threads_get_the_write_lock_in_the_order_in_which_they_ask(db, empty):
    """Each thread requests the lock again immediately after its commit."""
    queue = db._session._client.lock_queues["main"]
    count, rounds, order = 4, 3, []

    def wait_for_queue(length):
        deadline = time.monotonic() + 20
        while sum(place.occupied.locked() for place in queue._places.copy()) < length:
            assert time.monotonic() < deadline
            time.sleep(0.002)

    def write(number):
        with contextlib.closing(dbaccessor.connect(**empty, wait_seconds=30)) as own:
            for _ in range(rounds):
                with own:
                    own.execute(INSERT, (None,))
                    order.append(number)
                    wait_for_queue(min(count - 1, count * rounds - len(order)))

    db.execute("BEGIN IMMEDIATE")
    with ThreadPoolExecutor(count) as threads:
        for number in range(count):
            threads.submit(write, number)
            wait_for_queue(number + 1)
        db.rollback()

    assert order == [*range(count)] * rounds and len(names(db)) == len(order)


def test_executemany_with_autocommit_is_one_transaction(db, other):
    with pytest.raises(dbapi.IntegrityError):
        other.executemany(INSERT, [("a",), ("a",)])

    assert other.executemany(INSERT, iter([("b",), ("c",)])).rowcount == 2
    assert names(db) == ["b", "c"]


def test_a_write_right_after_another_takes_one_request_and_is_as_atomic(db, other, monkeypatch):
    monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", 60)
    other.execute(INSERT, ("a",))
    with monkeypatch.context() as patched:
        patched.setattr("dbaccessor.client.sync.writer.Writer._lock", None)
        cursor = other.execute("INSERT INTO t (name) VALUES (:b), (:b || :c)", {"b": "b", "c": "c"})
    assert (cursor.lastrowid, cursor.rowcount, names(db)) == (3, 2, ["a", "b", "bc"])

    with pytest.raises(dbapi.IntegrityError):
        other.execute("INSERT OR FAIL INTO t (name) VALUES ('partly'), ('a')")
    for number, ending in enumerate([";", " -- comment", " /* open comment"]):
        other.execute(INSERT + ending, (str(number),))

    assert names(db) == ["a", "b", "bc", "0", "1", "2"]


def test_a_slow_transaction_keeps_its_lock_while_another_writer_waits(db, other, empty):
    db.execute(INSERT, ("slow",))
    with pytest.raises(dbapi.Unavailable, match="write lock was not granted"):
        dbaccessor.connect(**empty, wait_seconds=1.5).execute(INSERT, ("impatient",))

    db.commit()

    assert names(other) == ["slow"]


def test_an_idle_transaction_is_rolled_back_at_its_limit(db, other, empty):
    idle = dbaccessor.connect(**empty, idle_seconds=0.2)
    idle.execute(INSERT, ("idle",))

    other.execute(INSERT, ("next",))

    with pytest.raises(dbapi.Unavailable, match="idle for 0.2 s"):
        idle.commit()
    assert names(db) == ["next"]


def test_a_query_ends_at_its_limit(empty):
    endless = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT count(*) FROM c"
    db = dbaccessor.connect(**empty, statement_seconds=0.2, wait_seconds=0.2)

    with pytest.raises(dbapi.Unavailable, match="timed out waiting for a response"):
        db.execute(endless)


@pytest.mark.parametrize("options", [{}, {"autocommit": True}])
@pytest.mark.parametrize("head", ["", "CREATE TABLE u AS", "INSERT INTO t (name)"])
def test_a_statement_that_has_used_up_its_time_on_a_live_leader_is_not_resent(db, empty, options, head):
    endless = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT count(*) FROM c"
    limited = dbaccessor.connect(**empty, statement_seconds=0.1, wait_seconds=3600, timeout=3600, **options)

    with contextlib.closing(limited), pytest.raises(dbapi.Unavailable, match=r"exceeded statement_seconds \(0.1 s\)"):
        limited.execute(f"{head} {endless}")


def test_a_query_does_not_wait_for_minutes_on_a_frozen_leader(alone, empty, monkeypatch):
    monkeypatch.setattr(pool, "_LEADERLESS_SECONDS", 0.1)
    dbaccessor.connect(**empty).execute("SELECT 1")
    alone.freeze(0)
    try:
        with pytest.raises(dbapi.Unavailable, match="no member is the leader"):
            dbaccessor.connect(**empty, wait_seconds=0.2).execute("SELECT 1")
    finally:
        alone.thaw(0)


def test_threads_lose_no_update_on_a_shared_connection_or_on_their_own(db, other, empty):
    other.execute("INSERT INTO t VALUES (0, 'counter')")

    def count(n):
        connection = other if n % 2 else dbaccessor.connect(**empty, wait_seconds=60)
        for _ in range(10):
            with connection.transaction():
                connection.execute("UPDATE t SET id = ?", (connection.execute("SELECT id FROM t").scalar() + 1,))

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(count, range(6)))

    assert db.execute("SELECT id FROM t").scalar() == 60


def test_dropping_a_parent_never_deletes_child_rows(db):
    db.executescript(
        "CREATE TABLE child (t REFERENCES t ON DELETE CASCADE);"
        "INSERT INTO t VALUES (1, 'a'); INSERT INTO child VALUES (1); PRAGMA foreign_keys = ON"
    )
    with pytest.raises(dbapi.IntegrityError):
        db.execute("INSERT INTO child VALUES (2)")
    with pytest.raises(dbapi.ProgrammingError, match="would delete or change rows in child"):
        db.execute("DROP TABLE t")
    db.rollback()

    db.executescript("PRAGMA foreign_keys=0; DROP TABLE t")

    assert db.execute("PRAGMA foreign_keys").fetchall() == [(0,)]
    assert db.execute("SELECT * FROM child").fetchall() == [(1,)]


def test_sqlite3_dump_loads_unchanged(db):
    with contextlib.closing(sqlite3.connect(":memory:")) as local:
        local.executescript(
            "CREATE TABLE u (id INTEGER PRIMARY KEY AUTOINCREMENT, done BOOLEAN, at DATETIME);"
            "INSERT INTO u (done, at) VALUES (NULL, NULL), ('it''s;', 1.5)"
        )
        db.executescript("\n".join(local.iterdump()))

        assert db.execute("SELECT * FROM u").fetchall() == local.execute("SELECT * FROM u").fetchall()


def test_wide_results_and_temporary_tables(db):
    columns = [f"a_rather_long_name_number_{n}" for n in range(300)]
    db.execute(f"CREATE TEMP TABLE wide ({', '.join(columns)})")

    assert [column[0] for column in db.execute("SELECT * FROM wide").description] == columns
    db.commit()
    with pytest.raises(dbapi.OperationalError, match="no such table"):
        db.execute("DELETE FROM wide")


def test_a_query_sees_the_schema_that_the_last_transaction_has_made(db):
    assert db.execute("SELECT * FROM t").fetchall() == []
    db.executescript("CREATE TABLE child (t REFERENCES t)")
    assert db.execute("PRAGMA foreign_key_list(child)").fetchone()["table"] == "t"

    db.executescript(f"DROP TABLE t; CREATE TABLE t ({', '.join(f'a_rather_long_name_{n}' for n in range(300))})")
    assert len(db.execute("SELECT * FROM t").description) == 300


def test_a_pragma_of_the_async_api_sees_the_newest_schema_too(db, empty):
    async def story():
        async with await dbaccessor.connect_async(**empty) as reader:
            await reader.read("SELECT id FROM t")
            await reader.execute("CREATE TABLE child (t REFERENCES t)")
            return await reader.one("PRAGMA foreign_key_list(child)")

    assert asyncio.run(story())["table"] == "t"


def test_a_misspelled_database_is_not_created(empty):
    with pytest.raises(dbapi.OperationalError, match="there is no database 'maim'"):
        dbaccessor.connect(**empty, database="maim").execute("SELECT 1")


def test_a_client_on_a_members_machine_needs_only_the_directory(db, alone):
    assert names(dbaccessor.connect(alone.arguments(0)["directory"])) == []


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_forked_child_reconnects_and_leaves_its_parents_transaction_alone(db, other, empty):
    db.execute(INSERT, ("parent",))

    if not (child := os.fork()):
        status = 1
        try:
            with pytest.raises(dbapi.ProgrammingError, match="after a fork"):
                db.commit()
            db.close()
            status = len(names(dbaccessor.connect(**empty)))
        finally:
            os._exit(status)

    assert os.waitpid(child, 0)[1] == 0
    db.commit()
    assert names(other) == ["parent"]


_VALUES = st.one_of(
    st.none(),
    st.integers(0, 3),
    st.integers(-(2**63), 2**63 - 1),
    st.floats(allow_nan=False),
    st.binary(max_size=9),
    st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"]), max_size=9),
)
_STATEMENTS = [
    *(
        f"INSERT {conflict} INTO v (a, b, c) VALUES (:a, @b, $c) {returning}"
        for conflict in ("", "OR IGNORE", "OR REPLACE", "OR FAIL")
        for returning in ("", "RETURNING *")
    ),
    "INSERT INTO v (a, b) VALUES (:a, :b), (:c, :a) RETURNING b, a",
    "INSERT INTO v (a, c) VALUES (:a, :c) ON CONFLICT (a) DO UPDATE SET c = excluded.c RETURNING rowid, c",
    "UPDATE v SET a = :a, b = c WHERE b IS NOT :b RETURNING a, typeof(b)",
    "UPDATE OR FAIL v SET a = :a",
    "DELETE FROM v WHERE a >= :a RETURNING c",
    "DELETE FROM v WHERE c IS NULL",
    "SELECT * FROM v ORDER BY rowid",
    "SELECT count(*), max(b), :a, :a IS :c FROM v",
    "SELECT missing FROM v",
    *("SAVEPOINT s", "SAVEPOINT s", "ROLLBACK TO s", "RELEASE s", "COMMIT", "ROLLBACK"),
]


def _outcome(connection, module, sql, values):
    if not connection.in_transaction:
        connection.execute("BEGIN")
    try:
        cursor = connection.execute(sql, values)
        rows = [[(type(value), value) for value in row] for row in cursor.fetchall()]
    except module.Error as error:
        return type(error).__name__, error.sqlite_errorcode
    return rows, cursor.description, cursor.rowcount


@settings(max_examples=40, derandomize=True, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(st.tuples(st.sampled_from(_STATEMENTS), _VALUES, _VALUES, _VALUES), min_size=5, max_size=25))
def test_generated_statements_have_the_same_results_as_in_sqlite3(other, steps):
    create = "DROP TABLE IF EXISTS v; CREATE TABLE v (a BOOLEAN UNIQUE, b DATETIME, c DATE CHECK (c IS NOT 3))"
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as local:
        for connection in (local, other):
            connection.executescript(create)
        for sql, a, b, c in [*steps, ("COMMIT", 0, 0, 0), ("SELECT * FROM v ORDER BY rowid", 0, 0, 0)]:
            values = {"a": a, "b": b, "c": c}
            assert _outcome(other, dbapi, sql, values) == _outcome(local, sqlite3, sql, values), sql


def test_a_program_catches_the_exceptions_of_sqlite3(db):
    with pytest.raises(sqlite3.IntegrityError) as caught:
        db.executemany(INSERT, [("a",), ("a",)])
    assert caught.value.sqlite_errorname == "SQLITE_CONSTRAINT_UNIQUE"
    with pytest.raises(sqlite3.OperationalError) as caught:
        db.execute("SELECT missing")
    assert caught.value.sqlite_errorname == "SQLITE_ERROR"


def test_invalid_utf8_text_arrives_intact_even_as_a_watched_key(empty):
    async def story():
        async with await dbaccessor.connect_async(**empty) as database:
            await database.execute("CREATE TABLE w (k TEXT PRIMARY KEY)")
            await (changes := database.watch("w")).start()
            await database.execute("INSERT INTO w VALUES (CAST(x'61ff' AS TEXT))")
            return await database.one("SELECT k, char(65533) FROM w"), (await anext(aiter(changes))).key

    assert asyncio.run(story()) == ((b"a\xff", "\ufffd"), ("a\udcff",))
