"""Adapters, functions, timeouts and pragmas, and the errors for unsupported features."""

import datetime
import enum
import re
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.sql import tokens
from samples.sqlite3_stories import INSERT, outcome


def test_adapters_converters_and_factories_apply(same, monkeypatch):
    colour = enum.IntEnum("Colour", "RED")
    monkeypatch.setitem(sqlite3.adapters, (colour, sqlite3.PrepareProtocol), lambda value: value.name)
    monkeypatch.setitem(sqlite3.adapters, (datetime.date, sqlite3.PrepareProtocol), datetime.date.toordinal)
    monkeypatch.setitem(sqlite3.converters, "DATE", lambda data: datetime.date.fromordinal(int(data)))
    monkeypatch.setitem(sqlite3.converters, "LOUD", bytes.upper)

    def story(db):
        db.execute("CREATE TABLE v (day DATE, colour)")
        db.execute("INSERT INTO v VALUES (:day, :c), (NULL, 'x')", {"day": datetime.date(2026, 1, 2), "c": colour.RED})
        query = """SELECT *, colour AS "c [loud]", day + 0, x'00' FROM v"""
        yield outcome(db.execute, query)
        db.row_factory, db.text_factory = sqlite3.Row, bytes
        yield [(type(row), dict(row)) for row in db.execute(query)]
        db.row_factory = lambda cursor, row: [cursor.description[0][0], *row]
        yield db.execute("SELECT CAST(x'ff' AS TEXT) AS bad").fetchmany(2)
        db.text_factory = str
        with pytest.raises(sqlite3.OperationalError, match="Could not decode to UTF-8 column 'bad'"):
            db.execute("SELECT CAST(x'ff' AS TEXT) AS bad").fetchall()

    same(story, isolation_level="", detect_types=sqlite3.PARSE_DECLTYPES | sqlite3.PARSE_COLNAMES)


def test_timeout_and_busy_timeout_are_the_wait_for_the_write_lock(db, connect):
    impatient, patient = connect(timeout=0, wait_seconds=60), connect(wait_seconds=4)
    assert patient.execute("PRAGMA busy_timeout = 60000").fetchall() == [(60000,)]
    db.execute("BEGIN IMMEDIATE")
    began = time.monotonic()

    with pytest.raises(sqlite3.OperationalError, match="database is locked"):
        impatient.execute(INSERT, ("a",))

    assert time.monotonic() - began < 30
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(patient.execute, INSERT, ("b",))
        with pytest.raises(TimeoutError):
            waiting.result(4.5)
        db.rollback()
        assert waiting.result().rowcount == 1


def test_function_in_python_is_reported_once_when_it_is_defined(db, connect, caplog):
    for connection in (db, connect()):
        connection.create_function("seldom_used", 1, abs)

    (warning,) = (record.getMessage() for record in caplog.records if record.name.endswith(".functions"))
    assert re.match("seldom_used is defined in Python.* will raise NotSupportedError", warning)


def test_unsupported_features_explain_why(db, connect):
    db.create_function("lower", 1, str.casefold)
    db.create_function("regexp", 2, lambda pattern, text: bool(re.match(pattern, text)))
    db.create_collation("nocase", lambda a, b: 0)
    for call in (
        *(db.serialize, db.interrupt, lambda: db.set_authorizer(print), lambda: connect(uri=True)),
        *(lambda: connect(factory=sqlite3.Connection), lambda: db.setlimit(sqlite3.SQLITE_LIMIT_COLUMN, 1)),
        *(lambda: db.execute("SELECT lower('ß')"), lambda: db.execute("SELECT 'ab' REGEXP 'b'")),
        *(lambda: db.execute("SELECT 1 ORDER BY 1 COLLATE nocase"), lambda: db.execute("PRAGMA count_changes = 1")),
    ):
        with pytest.raises(dbapi.NotSupportedError, match="leader|process|file"):
            call()
    with ThreadPoolExecutor(1) as thread, pytest.raises(dbapi.ProgrammingError, match="same thread"):
        thread.submit(connect(check_same_thread=True).cursor).result()

    db.create_function("regexp", 2, None)
    assert db.execute("SELECT 'ab' REGEXP 'b' AS lower").scalar() == 1


def test_sqlite_file_path_error_suggests_import(tmp_path):
    (tmp_path / "old.db").touch()

    with pytest.raises(dbapi.ProgrammingError, match="use `dbaccessor import` to load a SQLite file"):
        dbaccessor.connect(tmp_path / "old.db")


def test_pragmas_that_only_tune_never_reach_the_node(db, sent):
    for pragma in (
        *("journal_mode = DELETE", "main.synchronous = 'off'", "cache_size = -64000", "page_size(512)", "optimize"),
        *("wal_checkpoint(TRUNCATE)", "mmap_size=0x1000", "locking_mode = NORMAL", "legacy_alter_table = OFF;"),
        *("auto_vacuum = FULL", "encoding = 'UTF-8'", "hard_heap_limit = 1", "writable_schema = ON"),
    ):
        db.execute(f"/* by habit */ PRAGMA {pragma}")

    assert (db.execute("PRAGMA journal_mode = MEMORY").fetchall(), sent) == ([("wal",)], [])
    for pragma in ("delete_database", "max_page_count = 1", "schema_version = 1", "foreign_keys = maybe"):
        with pytest.raises(dbapi.ProgrammingError, match="PRAGMA"):
            db.execute(f"PRAGMA {pragma}")
    with db.transaction(), pytest.raises(dbapi.OperationalError, match="may not be modified"):
        db.execute("UPDATE sqlite_schema SET sql = 'broken'")


def test_pragmas_that_change_results_apply_to_their_own_connection_only(db, connect):
    db.executescript(
        "CREATE TABLE u (n, t REFERENCES t); PRAGMA application_id = 7; PRAGMA recursive_triggers = ON;"
        "CREATE TRIGGER more AFTER INSERT ON u WHEN new.n > 1 BEGIN INSERT INTO u (n) VALUES (new.n - 1); END"
    )
    other, grow = connect(autocommit=True), "INSERT INTO u (n) VALUES (?)"
    for connection, count in ((db, 5), (other, 7), (db, 12)):
        connection.execute(grow, (5,))
        assert db.execute("SELECT count(*) FROM u").scalar() == count
    with pytest.raises(dbapi.OperationalError, match="too many levels of trigger recursion"):
        db.execute(grow, (10**9,))

    orphan = "BEGIN; INSERT INTO u VALUES (0, 1); INSERT INTO t VALUES (1, 'a'); ROLLBACK"
    other.executescript(f"PRAGMA foreign_keys = ON; PRAGMA defer_foreign_keys = ON; {orphan}")
    with pytest.raises(dbapi.IntegrityError):
        other.executescript(orphan)
    other.rollback()
    with pytest.raises(dbapi.OperationalError, match="readonly"):
        other.executescript("PRAGMA query_only = ON; DELETE FROM u")
    assert other.execute("PRAGMA application_id").scalar() == 7


def test_case_sensitive_like_matches_what_sqlite3_matches(same):
    alphabet = "('a'), ('A'), ('%'), ('_'), ('/'), ('*'), ('?'), ('['), (']'), ('')"

    def story(db):
        db.execute(f"CREATE TABLE c AS VALUES {alphabet}")
        db.execute("CREATE TABLE w AS SELECT DISTINCT x.column1 || y.column1 AS w FROM c AS x, c AS y")
        for value in ("true", "false"):
            db.execute(f"PRAGMA case_sensitive_like = {value}")
            for match in ("LIKE p.w", "NOT LIKE '%' || lower(p.w)", "LIKE (p.w || c.column1) || '%' ESCAPE '/'"):
                query = f"SELECT p.w, c.column1, sum(t.w {match}) FROM w AS p, c, w AS t GROUP BY 1, 2"
                yield outcome(db.execute, query.replace("c.column1,", "c.column1 AS c,"))

    same(story, isolation_level=None)


def test_case_sensitive_like_never_changes_what_an_index_holds(db, connect):
    index = "CREATE INDEX i ON t (id) WHERE name LIKE 'a%'"
    db.execute("PRAGMA case_sensitive_like = ON")
    for sql in (index, "SELECT 'a' LIKE 'a' + 1", "SELECT like('a', 'A')", "SELECT 'a' LIKE 'a' ESCAPE char(1)"):
        with pytest.raises(dbapi.NotSupportedError, match="GLOB"):
            db.execute(sql)
    (other := connect(autocommit=True)).execute(index)

    with pytest.raises(dbapi.NotSupportedError, match="the LIKE in i"):
        other.execute("PRAGMA case_sensitive_like = ON")


def test_case_sensitive_like_rejects_a_quoted_call_but_not_a_table_named_like(db):
    db.execute("PRAGMA case_sensitive_like = ON")
    db.executescript('CREATE TABLE "like" (a); CREATE INDEX i ON "like" (a); INSERT INTO "like" (a) VALUES (1)')

    for sql in ("""SELECT "like"('a', 'A')""", "CREATE VIEW v AS SELECT [Like] /**/ ('a', name) FROM t"):
        with pytest.raises(dbapi.NotSupportedError, match="GLOB"):
            db.execute(sql)


def test_an_open_comment_may_end_a_statement(db):
    db.execute(f"{INSERT}; /*", ("a",))

    assert db.execute("SELECT name FROM t; /*").fetchall() == [("a",)]


def test_legacy_alter_table_applies_only_to_its_own_connection(connect):
    legacy = connect(isolation_level=None)
    legacy.executescript("CREATE TABLE a (n); CREATE TABLE b (n); CREATE TABLE c (x REFERENCES a, y REFERENCES b)")

    legacy.executescript("PRAGMA legacy_alter_table = ON; ALTER TABLE a RENAME TO a2")
    connect().executescript("ALTER TABLE b RENAME TO b2")

    assert {row["table"] for row in legacy.execute("PRAGMA foreign_key_list(c)")} == {"a", "b2"}


def test_legacy_alter_table_cannot_leave_an_unreadable_schema(connect):
    legacy = connect()
    legacy.executescript("CREATE TABLE a (n CHECK (a.n > 0)); PRAGMA legacy_alter_table = ON")

    with pytest.raises(dbapi.OperationalError, match="after rename"):
        legacy.execute("ALTER TABLE a RENAME TO b")
    legacy.commit()

    assert connect().execute("SELECT * FROM a").fetchall() == []


def test_a_parent_table_can_be_rebuilt_with_defer_foreign_keys(same):
    def story(db):
        db.executescript("""
            PRAGMA foreign_keys = ON; CREATE TABLE a (id PRIMARY KEY); CREATE TABLE b (id REFERENCES a);
            INSERT INTO a VALUES (1); INSERT INTO b VALUES (1);
            BEGIN; PRAGMA defer_foreign_keys = ON; CREATE TABLE new (id PRIMARY KEY); INSERT INTO new VALUES (1);
            DROP TABLE a; ALTER TABLE new RENAME TO a; PRAGMA defer_foreign_keys = OFF; COMMIT
        """)
        yield from db.execute("SELECT * FROM a")

    same(story)


@pytest.mark.parametrize("like_sqlite3", [False, True])
def test_a_statement_is_split_into_tokens_once_for_all_rewrites(connect, monkeypatch, like_sqlite3):
    db = connect(like_sqlite3=like_sqlite3)
    db.execute("PRAGMA case_sensitive_like = ON")
    sql = f"SELECT changes(), 'a' LIKE 'A', unistr('b'), 'pragma {like_sqlite3}' FROM sqlite_schema"
    scanned, scan = [], tokens._scan
    monkeypatch.setattr(tokens, "_scan", lambda text: scanned.append(text) or scan(text))

    db.execute(sql)

    assert scanned.count(sql) == 1


@pytest.mark.parametrize("name", ["foreign_keys", "defer_foreign_keys", "secure_delete"])
def test_the_table_of_a_connections_own_pragma_is_rejected(db, name):
    with pytest.raises(dbapi.NotSupportedError, match=f"execute PRAGMA {name}"):
        db.execute(f"SELECT * FROM main.[PRAGMA_{name}]")


def test_the_foreign_keys_pragma_ignores_its_schema(same):
    pragmas = ["temp.foreign_keys", "temp.foreign_keys = ON", "main.foreign_keys"]

    same(lambda db: [db.execute(f"PRAGMA {pragma}").fetchall() for pragma in pragmas])
