"""Settings, pragmas and dumps of programs that were written for sqlite3. `tox -e conformance` runs CPython's tests."""

import contextlib
import datetime
import enum
import re
import signal
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.client.sync import session
from dbaccessor.client.sync.connection import SyncConnection

TABLE = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE)"
INSERT = "INSERT INTO t (name) VALUES (?)"


@pytest.fixture
def connect(empty):
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(contextlib.closing(dbaccessor.connect(**empty, **options)))


@pytest.fixture
def db(connect):
    (connection := connect(isolation_level=None)).execute(TABLE)
    return connection


@pytest.fixture
def same(connect):
    """Run a story here and on sqlite3, and compare what it yields."""

    def compare(story, **options):
        with contextlib.closing(sqlite3.connect(":memory:", **options)) as local:
            wanted = list(story(local))
        assert list(story(connect(**options))) == wanted

    return compare


@pytest.fixture
def sent(monkeypatch):
    texts, run = [], session.Session.run
    monkeypatch.setattr(session.Session, "run", lambda self, it, values: texts.append(it.sql) or run(self, it, values))
    return texts


def outcome(call, *arguments):
    try:
        cursor = call(*arguments)
    except sqlite3.Error as error:
        return error.sqlite_errorname
    return cursor.fetchall(), cursor.description, cursor.rowcount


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
    impatient, patient = connect(timeout=0, wait_seconds=60), connect(wait_seconds=1)
    assert patient.execute("PRAGMA busy_timeout = 60000").fetchall() == [(60000,)]
    db.execute("BEGIN IMMEDIATE")
    began = time.monotonic()

    with pytest.raises(sqlite3.OperationalError, match="database is locked"):
        impatient.execute(INSERT, ("a",))

    assert time.monotonic() - began < 30
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(patient.execute, INSERT, ("b",))
        with pytest.raises(TimeoutError):
            waiting.result(1.3)
        db.rollback()
        assert waiting.result().rowcount == 1


def test_function_in_python_is_reported_once_when_it_is_defined(db, connect, caplog):
    for connection in (db, connect()):
        connection.create_function("seldom_used", 1, abs)
        connection.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text)))

    (warning,) = (record.getMessage() for record in caplog.records if record.name.endswith(".extensions"))
    assert re.match("seldom_used is defined in Python.* raises NotSupportedError", warning)


def test_what_cannot_work_says_why(db, connect):
    db.create_function("lower", 1, str.casefold)
    db.create_function("regexp", 2, lambda pattern, text: bool(re.match(pattern, text)))
    db.create_collation("nocase", lambda a, b: 0)
    for call in (
        *(db.iterdump, db.interrupt, lambda: db.set_authorizer(print), lambda: connect(uri=True)),
        *(lambda: connect(factory=sqlite3.Connection), lambda: db.setlimit(sqlite3.SQLITE_LIMIT_COLUMN, 1)),
        *(lambda: db.execute("SELECT lower('ß')"), lambda: db.execute("SELECT 'ab' REGEXP 'b'")),
        *(lambda: db.execute("SELECT 1 ORDER BY 1 COLLATE nocase"), lambda: db.execute("PRAGMA count_changes = 1")),
    ):
        with pytest.raises(dbapi.NotSupportedError, match="leader|process|file"):
            call()
    with ThreadPoolExecutor(1) as thread, pytest.raises(dbapi.ProgrammingError, match="same thread"):
        thread.submit(connect(check_same_thread=True).cursor).result()

    db.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text)))
    assert db.execute("SELECT 'ab' REGEXP 'b' AS lower").scalar() == 1


@pytest.mark.parametrize(
    "sql",
    [
        *(f"INSERT {how} INTO t (name) VALUES (?)" for how in ("", "OR FAIL", "OR IGNORE", "OR REPLACE")),
        "INSERT INTO t (name) VALUES (?) ON CONFLICT (name) DO UPDATE SET name = name || '+' -- comment",
        "INSERT INTO t (name) VALUES (? || (SELECT count(*) FROM t))",
    ],
)
def test_executemany_leaves_the_rows_that_sqlite3_leaves(same, sql):
    def story(db):
        def rows():
            yield from [("x",), ("y",)] * 3
            yield db.execute("SELECT count(*) FROM t").fetchone()
            yield from [(f"z{n}",) for n in range(5)]
            raise LookupError

        db.execute(TABLE)
        yield outcome(db.executemany, sql, [(n,) for n in (1, 2, 3, 4, 2, 5)])
        yield outcome(db.executemany, sql, [(name,) for name in "abcde"])  # No error, so the batch stands.
        with contextlib.suppress(LookupError, sqlite3.IntegrityError):
            db.executemany(sql, rows())
        yield db.execute("SELECT * FROM t ORDER BY id").fetchall()

    same(story, isolation_level="")


def test_executemany_takes_no_row_from_an_iterator_behind_one_that_fails(same):
    def story(db):
        db.execute(TABLE)
        rows = ((n,) for n in (1, 2, 1, 3, 4, 3, 5, 6))
        for _ in range(3):
            yield outcome(db.executemany, INSERT, rows)
        yield db.execute("SELECT * FROM t ORDER BY id").fetchall()

    same(story, isolation_level="")


def test_executemany_never_raises_its_error_inside_its_iterator(same):
    def story(db):
        def rows():
            for name in "aab":
                with contextlib.suppress(sqlite3.IntegrityError):
                    db.execute(INSERT, ("parent",))
                yield (name,)

        db.execute(TABLE)
        yield outcome(db.executemany, INSERT, rows())

    same(story, isolation_level="")


def test_executemany_sends_many_rows_in_one_statement(db, sent):
    cursor = db.executemany("INSERT INTO t VALUES (:id, :name)", [{"name": f"n{n}", "id": n} for n in range(1001)])

    assert (cursor.rowcount, len(sent) < 20) == (1001, True)
    assert db.execute("SELECT count(*) FROM t WHERE name = 'n' || id").scalar() == 1001
    with pytest.raises(dbapi.IntegrityError):
        db.executemany("INSERT OR ROLLBACK INTO t (name) VALUES (?)", [("a",)] * 9)


@pytest.fixture
def interrupt(monkeypatch):
    """Run `handler` as a signal handler while the next answer of the leader is awaited."""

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
    [({}, [], True), ({}, ["rollback"], False), ({}, ["commit"], False), ({"isolation_level": ""}, [], False)],
)
def test_ddl_that_sqlite3_would_have_kept_is_not_lost_in_silence(connect, caplog, end, options, calls, warns):
    (db := connect(**options)).execute(TABLE)
    for call in (*calls, end):
        getattr(db, call)()

    assert ('connect with isolation_level=""' in caplog.text) == warns


@pytest.mark.parametrize(
    ("schema", "verb", "rows"),
    [
        ("CREATE TABLE n (id PRIMARY KEY, up REFERENCES N)", "INSERT", [(1, None), (2, 3), (3, 1), (4, 1)]),
        (
            "CREATE TABLE p (id PRIMARY KEY); CREATE TABLE n (id PRIMARY KEY, up REFERENCES p)",
            "REPLACE",
            [(1, None), (2, 9), (2, None), (4, None)],
        ),
        (
            (
                "CREATE TABLE p (id PRIMARY KEY); CREATE TABLE n (id, up REFERENCES p);"
                " CREATE TRIGGER g AFTER INSERT ON n BEGIN INSERT INTO p VALUES (new.id); END"
            ),
            "INSERT",
            [(1, None), (2, 3), (3, 1), (4, 1)],
        ),
    ],
    ids=["own parent", "replace", "trigger"],
)
def test_a_later_row_of_executemany_does_not_hide_a_missing_parent(same, schema, verb, rows):
    def story(db):
        db.executescript(f"PRAGMA foreign_keys = ON; {schema}")
        with pytest.raises(sqlite3.IntegrityError):
            db.executemany(f"{verb} INTO n VALUES (?, ?)", rows)
        return db.execute("SELECT id FROM n").fetchall()

    same(story)


def test_no_temporary_object_ends_unnoticed(db):
    db.execute(INSERT, ["kept"])
    for sql in ("TEMP TABLE t (a)", "TABLE temp.u (a)", "TEMP TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END"):
        with pytest.raises(dbapi.NotSupportedError, match="send BEGIN first"):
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

    for sql in ("DROP TABLE IF EXISTS t", "WITH x AS (SELECT 1) DELETE FROM `t`", "UPDATE OR FAIL t SET name = 1"):
        with pytest.raises(dbapi.NotSupportedError, match=r"write main\.t"):
            db.execute(sql)
    assert db.execute("SELECT name FROM t").scalar() == "kept"
    assert db.execute("DELETE FROM main.t").rowcount == 1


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

        with pytest.raises(dbapi.NotSupportedError, match="now means the permanent one"):
            default.execute("DROP TABLE t")


def test_a_dump_loads_without_the_samples_of_analyze(db):
    db.executescript(
        "BEGIN; ANALYZE sqlite_schema; INSERT INTO sqlite_stat1 VALUES('t','sqlite_autoindex_t_1','9 1');"
        "INSERT INTO sqlite_stat4 VALUES('t','sqlite_autoindex_t_1','1 1','0 0','0 0',X'030f0961'); COMMIT;"
    )

    assert db.execute("SELECT stat FROM sqlite_stat1").scalar() == "9 1"


def test_a_virtual_table_that_does_not_match_its_storage_is_no_reason_to_repeat(db):
    db.executescript("CREATE VIRTUAL TABLE f USING fts5 (a); INSERT INTO f VALUES ('word'); DELETE FROM f_content")

    with pytest.raises(dbapi.OperationalError, match="so rebuild it") as raised:
        db.execute("SELECT a FROM f WHERE f MATCH 'word'").fetchall()
    assert not isinstance(raised.value, dbapi.Unavailable)


def test_the_path_of_a_sqlite_file_leads_to_import(tmp_path):
    (tmp_path / "old.db").touch()

    with pytest.raises(dbapi.ProgrammingError, match="`dbaccessor import` loads SQLite files"):
        dbaccessor.connect(tmp_path / "old.db")


@pytest.mark.parametrize("module", ["fts4", "fts5"])
def test_a_write_in_one_round_trip_counts_its_rows_beside_a_full_text_index(db, monkeypatch, module):
    monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", 60)
    db.executescript(
        f"CREATE VIRTUAL TABLE words USING {module}(name);"
        "CREATE TRIGGER indexing AFTER INSERT ON t BEGIN INSERT INTO words VALUES (new.name); END"
    )
    try:
        cursor = db.execute("INSERT INTO t VALUES (5, 'a'), (6, 'b'), (7, 'c')")

        assert (cursor.rowcount, cursor.lastrowid) == (3, 7)
        assert db.execute("DELETE FROM words WHERE name < 'c'").rowcount == 2
    finally:
        db.execute("DROP TABLE words")


def test_rowids_and_counts_are_never_those_of_another_connection(db, connect):
    db.execute("INSERT INTO t VALUES (5, 'a') ON CONFLICT DO UPDATE SET id = id")
    connect(autocommit=True).execute("INSERT INTO t VALUES (8, 'b'), (9, 'c')")

    assert db.execute("SELECT total_changes()").scalar() == 1
    with db.transaction():
        with pytest.raises(dbapi.NotSupportedError, match="use RETURNING"):
            db.execute("SELECT last_insert_rowid()")
        db.execute("INSERT INTO t VALUES (6, 'd') ON CONFLICT DO UPDATE SET id = id")
        assert db.execute("SELECT last_insert_rowid(), total_changes()").fetchall() == [(6, 2)]


def test_last_insert_rowid_outlasts_an_insert_without_rowid(same):
    def story(db):
        db.executescript(f"{TABLE}; CREATE TABLE tag (name PRIMARY KEY, t) WITHOUT ROWID")
        for rowid in (41, 0):
            db.execute("INSERT INTO t (id) VALUES (?)", [rowid])
            for name in "ab":
                db.commit()
                db.execute("INSERT INTO tag VALUES (?, last_insert_rowid())", [f"{name}{rowid}"])
        return db.execute("SELECT * FROM tag").fetchall()

    same(story)


def test_lastrowid_is_never_that_of_another_thread(db):
    class Overtaken(dbapi.Cursor):
        def _show(self, result):
            with ThreadPoolExecutor(1) as thread:
                thread.submit(db.execute, "INSERT INTO t VALUES (9, 'b')").result()

    assert db.cursor(Overtaken).execute("INSERT INTO t VALUES (5, 'a')").lastrowid == 5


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


def dump_like_the_shell(local):
    """Yield what `sqlite3 FILE .dump` prints, in the form of SQLite 3.50."""
    yield "/* WARNING: … */\nPRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nPRAGMA writable_schema=ON;"
    for name, sql, literal in local.execute("SELECT name, sql, quote(sql) FROM sqlite_schema WHERE type = 'table'"):
        if "VIRTUAL" in sql:
            columns = "type,name,tbl_name,rootpage,sql"
            yield f"INSERT INTO sqlite_schema({columns})VALUES('table','{name}','{name}',0,{literal});"
            continue
        yield sql.replace("CREATE TABLE", "CREATE TABLE IF NOT EXISTS") + ";"
        for row in local.execute(f"SELECT * FROM {name}").fetchall():
            values = (local.execute("SELECT quote(?)", (value,)).fetchone()[0] for value in row)
            yield f"INSERT INTO {name} VALUES({','.join(values)});"
    yield r"INSERT INTO plain VALUES(unistr('it''s\\\u000d\u000a'));"
    yield "PRAGMA writable_schema=OFF;\nCOMMIT;"


@pytest.mark.parametrize("order", ["SELECT 1", "VACUUM"])
def test_a_dump_with_virtual_tables_loads(connect, order):
    db = connect(autocommit=True)
    with contextlib.closing(sqlite3.connect(":memory:")) as local:
        local.executescript(
            "CREATE TABLE plain (a); CREATE TABLE gone (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE gone;"
            "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('green tea'), ('black tea');"
            f"CREATE VIRTUAL TABLE r USING rtree(id, low, high); INSERT INTO r VALUES (7, 1, 2); {order}"
        )
        db.executescript("\n".join(dump_like_the_shell(local)))

    db.executescript("INSERT INTO f VALUES ('green pea'); INSERT INTO f (f) VALUES ('integrity-check')")
    assert db.execute("SELECT rowid FROM f('green') UNION SELECT id FROM r").fetchall() == [(1,), (3,), (7,)]
    assert db.execute("SELECT a FROM plain").scalar() == "it's\\\r\n"
    db.executescript("DROP TABLE f; DROP TABLE r")


def test_an_open_comment_may_end_a_statement(db):
    db.execute(f"{INSERT}; /*", ("a",))

    assert db.execute("SELECT name FROM t; /*").fetchall() == [("a",)]
