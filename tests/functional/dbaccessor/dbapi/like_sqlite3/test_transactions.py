"""When a transaction begins and ends, and what becomes of its DDL and its temporary tables."""

import contextlib
import signal

import pytest

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.client.sync.connection import SyncConnection
from samples.sqlite3_stories import INSERT, TABLE, outcome


@pytest.mark.parametrize("level", [None, "", "IMMEDIATE"])
def test_an_isolation_level_begins_and_ends_transactions_as_in_sqlite3(same, level):
    def story(db):
        for sql in (
            *(TABLE, "INSERT INTO t VALUES (7, 'a')", "CREATE INDEX i ON t (name)", "-- nothing", "commit()"),
            *("SAVEPOINT a", "SAVEPOINT b", "UPDATE t SET id = 8", "SAVEPOINT A", "RELEASE a", "ROLLBACK TO a"),
            *("RELEASE b", "INSERT INTO t (name) VALUES ('b'), ('c')", "RELEASE a", "rollback()", "RELEASE a"),
            *("SELECT last_insert_rowid(), -changes(), * FROM t", "INSERT INTO t VALUES (-last_insert_rowid(), 'd')"),
            *("rollback()", "SELECT * FROM t"),
        ):
            yield sql, getattr(db, sql[:-2])() if sql.endswith("()") else outcome(db.execute, sql), db.in_transaction
        yield db.total_changes

    same(story, isolation_level=level)


@pytest.mark.parametrize("setting", [{"isolation_level": None}, {"autocommit": True}])
def test_a_setting_that_commits_each_write_loses_no_row_at_close(db, connect, setting):
    (other := connect()).execute(INSERT, ("before",))
    setattr(other, *setting.popitem())
    other.execute(INSERT, ("after",))
    other.close()

    assert db.execute("SELECT count(*) FROM t").scalar() == 2


@pytest.fixture
def interrupt(monkeypatch):
    """Run `handler` as a signal handler while waiting for the leader's next response."""

    def arrange(handler):
        async def receive(connection, receive=SyncConnection.receive):
            monkeypatch.setattr(SyncConnection, "receive", receive)
            signal.raise_signal(signal.SIGUSR1)
            return await receive(connection)

        signal.signal(signal.SIGUSR1, lambda *_: handler())
        monkeypatch.setattr(SyncConnection, "receive", receive)

    before = signal.getsignal(signal.SIGUSR1)
    yield arrange
    signal.signal(signal.SIGUSR1, before)


@pytest.mark.parametrize("sql", ["COMMIT", "ROLLBACK", "DELETE FROM t"])
def test_a_signal_handler_never_gets_the_answer_to_the_statement_that_it_interrupts(db, interrupt, sql):
    def handler():
        with pytest.raises(dbapi.ProgrammingError, match="signal handler"):
            db.execute(sql)

    db.execute("CREATE TABLE child (t REFERENCES t DEFERRABLE INITIALLY DEFERRED)")
    db.executescript("PRAGMA foreign_keys = ON; BEGIN; INSERT INTO child VALUES (7)")
    interrupt(handler)

    assert db.execute("INSERT INTO t VALUES (6, 'a'), (7, 'b')").rowcount == 2
    db.commit()
    assert db.execute("SELECT name FROM t JOIN child ON t = id").fetchall() == [("b",)]


def test_close_in_a_signal_handler_rolls_back_after_the_statement(db, connect, interrupt):
    db.executescript("BEGIN; INSERT INTO t VALUES (1, 'a')")
    interrupt(db.close)

    assert db.execute("SELECT name FROM t").connection is db

    assert connect(timeout=0).execute("DELETE FROM t").rowcount == 0


@pytest.mark.parametrize(
    "before", ["PRAGMA user_version = 1", "ANALYZE; SAVEPOINT a", "ANALYZE; DELETE FROM t", "BEGIN"]
)
def test_foreign_keys_are_switched_after_ddl_as_in_sqlite3(same, before):
    def story(db):
        db.executescript(TABLE)
        for sql in before.split(";"):
            db.execute(sql)
        db.execute("CREATE TABLE child (t REFERENCES t)")
        db.execute("PRAGMA foreign_keys = ON")
        yield outcome(db.execute, "INSERT INTO child VALUES (1)")
        db.rollback()

    same(story)


def test_begin_after_ddl_works_as_in_sqlite3(same):
    def story(db):
        for sql in (TABLE, "BEGIN", "INSERT INTO t (name) VALUES ('undone')", "ROLLBACK", "SELECT * FROM t"):
            yield outcome(db.execute, sql)

    same(story)


@pytest.mark.parametrize("end", ["close", "__del__"])
@pytest.mark.parametrize(
    ("options", "calls", "warns"),
    [({}, [], True), ({}, ["rollback"], True), ({}, ["commit"], False), ({"isolation_level": ""}, [], False)],
)
def test_ddl_that_sqlite3_would_have_kept_is_not_silently_lost(connect, caplog, end, options, calls, warns):
    (db := connect(**options)).execute(TABLE)
    for call in (*calls, end):
        getattr(db, call)()

    assert ("its DDL was rolled back" in caplog.text) == warns


def test_no_temporary_object_ends_unnoticed(db):
    db.execute(INSERT, ["kept"])
    for sql in ("TEMP TABLE t (a)", "TABLE temp.u (a)", "TEMP TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END"):
        with pytest.raises(dbapi.NotSupportedError, match="execute BEGIN first"):
            db.execute(f"CREATE {sql}")
    with db.transaction():
        db.execute("CREATE TEMP TABLE u AS SELECT name FROM t")
        assert db.execute("SELECT * FROM u").scalar() == "kept"


def test_a_temporary_table_hides_a_permanent_one_which_no_later_cleanup_hits(db):
    db.execute(INSERT, ["kept"])
    for _ in range(2):
        with db.transaction():
            db.execute("CREATE TEMP TABLE [T] AS SELECT * FROM main.t")
            db.execute("UPDATE t SET name = 'copy'")
            assert db.execute("SELECT name FROM t").scalar() == "copy"
            db.execute("DELETE FROM t")

    for sql in (
        *("ALTER TABLE t RENAME TO u", "WITH x AS (SELECT 1) DELETE FROM `t`", "UPDATE OR FAIL t SET name = 1"),
        *("SELECT name FROM t", "INSERT INTO main.t (name) SELECT name FROM (SELECT 1), T", "PRAGMA table_info(t)"),
    ):
        with pytest.raises(dbapi.NotSupportedError, match=r"write main\.t"):
            db.execute(sql)
    assert db.execute("SELECT t.id, t.name FROM main.t").fetchall() == [(1, "kept")]
    db.execute("DROP TABLE t")
    assert db.execute("DELETE FROM main.t").rowcount == 1


def test_no_write_skips_a_temporary_trigger_that_sqlite_would_still_have(db):
    for _ in range(2):
        with db.transaction():
            db.execute("CREATE TEMP TRIGGER shout AFTER INSERT ON t BEGIN UPDATE t SET name = upper(name); END")
            db.execute("REPLACE INTO t VALUES (1, 'a')")

    with pytest.raises(dbapi.NotSupportedError, match="would skip shout"):
        db.execute(INSERT, ["b"])
    db.execute("DROP TRIGGER IF EXISTS shout")
    db.execute(INSERT, ["c"])
    assert db.execute("SELECT name FROM t ORDER BY id").fetchall() == [("A",), ("c",)]


@pytest.mark.parametrize("drop", ["shout", 'temp."Shout"', "IF EXISTS [shout]"])
@pytest.mark.parametrize("has_permanent", [False, True])
def test_a_temporary_trigger_can_be_dropped_after_its_transaction(same, drop, has_permanent):
    def story(db):
        trigger = "TRIGGER shout AFTER INSERT ON n BEGIN UPDATE n SET a = a || '{}'; END"
        db.execute("CREATE TABLE n (a)")
        if has_permanent:
            db.execute(f"CREATE {trigger.format('!')}")
        db.executescript(f"BEGIN; CREATE TEMP {trigger.format('?')}; COMMIT")
        db.executescript(f"BEGIN; DROP TRIGGER {drop}; COMMIT; INSERT INTO n VALUES ('a')")
        yield db.execute("SELECT a FROM n").fetchall()

    same(story, isolation_level=None)


@pytest.mark.parametrize("end", ["ROLLBACK", "ROLLBACK TO a; COMMIT"])
def test_a_rollback_undoes_the_drop_of_a_temporary_trigger(db, end):
    db.executescript("BEGIN; CREATE TEMP TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END; COMMIT")

    db.executescript(f"BEGIN; SAVEPOINT a; DROP TRIGGER g; {end}")

    with pytest.raises(dbapi.NotSupportedError, match="would skip g"):
        db.execute(INSERT, ["a"])
    db.execute("DROP TRIGGER g")
    assert db.execute(INSERT, ["a"]).rowcount == 1


@pytest.mark.parametrize(
    "end", ["DROP TABLE t; COMMIT", "COMMIT; DROP TABLE IF EXISTS temp.t", "ROLLBACK TO a; COMMIT", "ROLLBACK"]
)
def test_a_temporary_table_that_sqlite_would_have_ended_frees_its_name(db, end):
    db.executescript(f"BEGIN; SAVEPOINT a; CREATE TEMP TABLE t (a); {end}")

    assert db.execute(INSERT, ["permanent"]).rowcount == 1


def test_a_temporary_table_that_sqlite3_would_keep_after_a_rollback_protects_its_name(db, empty):
    with contextlib.closing(dbaccessor.connect(**empty)) as default:
        default.execute("CREATE TEMP TABLE t (a)")
        default.execute("DELETE FROM t")
        default.rollback()

        with pytest.raises(dbapi.NotSupportedError, match="now refers to the permanent one"):
            default.execute("DELETE FROM t")


@pytest.mark.parametrize("creation", ["IF NOT EXISTS Seen (id)", "seen (id)"])
@pytest.mark.parametrize(
    "use", ["DELETE FROM t WHERE id NOT IN seen", "SELECT count(*) FROM temp.SEEN", "INSERT INTO seen VALUES (2)"]
)
def test_a_temporary_table_that_has_lost_its_rows_is_rejected(db, creation, use):
    db.executescript("BEGIN; CREATE TEMP TABLE seen AS SELECT 1 AS id; COMMIT")
    db.executescript(f"BEGIN; CREATE TEMP TABLE {creation}; DELETE FROM seen; ROLLBACK")
    db.execute("SELECT 1 AS seen")

    db.executescript(f"BEGIN; CREATE TEMP TABLE {creation}; CREATE INDEX i ON seen (id)")

    with pytest.raises(dbapi.NotSupportedError, match="seen has lost the rows"):
        db.execute(use)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("", "DELETE FROM seen"),
        ("", "DROP TABLE seen"),
        ("", "COMMIT; DROP TABLE seen; BEGIN"),
        ("DELETE FROM temp.seen", ""),
        ("DROP TABLE seen; CREATE TEMP TABLE seen (id)", ""),
    ],
)
def test_a_temporary_table_whose_rows_are_discarded_can_be_reused(same, before, after):
    def story(db):
        for number in range(3):
            db.executescript(f"BEGIN; CREATE TEMP TABLE IF NOT EXISTS seen (id); {before}")
            db.execute("INSERT INTO seen VALUES (?)", [number])
            yield db.execute("SELECT id FROM seen").fetchall()
            db.executescript(f"{after}; COMMIT")

    same(story, autocommit=True, like_sqlite3=True)
