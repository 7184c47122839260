"""`dbaccessor.sqlite3` gives the same results and errors as sqlite3.

`tox -e conformance` also runs other projects' tests on it.
"""

import array
import contextlib
import datetime
import decimal
import pickle
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
import yaml

import dbaccessor
from dbaccessor import dbapi
from dbaccessor import sqlite3 as stand_in
from dbaccessor.dbapi import extensions
from message_facts import with_facts

TABLES = """
    CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE, born DATE, is_new BOOLEAN NOT NULL DEFAULT 0);
    CREATE TABLE keyed (name PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE schema_note (text);
"""


@pytest.fixture
def connect(empty):
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(contextlib.closing(stand_in.connect(**empty, **options)))
    with contextlib.closing(stand_in.connect(**empty)) as db:
        db.executescript("DROP TABLE IF EXISTS schema_note")


@pytest.fixture
def same(connect):
    """Make each call on one cursor here and on sqlite3, and compare the outcomes."""

    def compare(*calls, **options):
        with contextlib.closing(sqlite3.connect(":memory:", **options)) as local:
            ours = connect(**options).executescript(TABLES)
            theirs = local.executescript(TABLES)
            for call in calls:
                assert outcome(ours, call) == outcome(theirs, call), call

    return compare


def outcome(cursor, call):
    method, *arguments = ("execute", call) if isinstance(call, str) else call
    try:
        rows = getattr(cursor, method)(*arguments).fetchall()
    except (sqlite3.Error, ValueError, OverflowError) as error:
        return type(error).__name__, str(error), getattr(error, "sqlite_errorcode", 0)
    return repr(rows), cursor.description, cursor.rowcount, cursor.lastrowid


def test_a_new_database_looks_empty(connect):
    db = connect()

    assert db.execute("SELECT name FROM sqlite_master").fetchall() == []
    assert list(db.iterdump()) == ["BEGIN TRANSACTION;", "COMMIT;"]


def test_data_that_resembles_the_schema_is_not_changed(same):
    same(
        "CREATE TABLE table_info (type)",
        "INSERT INTO table_info VALUES ('datetime(0)'), ('CREATE TABLE x (a DATE(0))') RETURNING type",
        "SELECT type FROM table_info WHERE type <> 'sqlite_master'",
        "SELECT sql FROM main.sqlite_master",
    )


def test_a_cursor_that_calls_the_standard_class_fails_instead_of_finding_nothing(connect):
    class Own(sqlite3.Cursor):
        pass

    cursor = connect().cursor(Own)
    with pytest.raises(sqlite3.ProgrammingError, match="closed database"):
        sqlite3.Cursor.execute(cursor, "BEGIN")

    for name in ("a", "b"):
        cursor.execute(f"SELECT 1 AS {name}")
        with pytest.raises(sqlite3.ProgrammingError, match="closed database"):
            sqlite3.Cursor.fetchall(cursor)
        assert sqlite3.Row(cursor, cursor.fetchone())[name] == 1


def test_a_cursor_that_calls_its_base_class_by_name_works_after_the_remedy_in_its_error(connect):
    def define_cursors(module):
        class Formatting(module.Cursor):
            def execute(self, sql, parameters=()):
                return module.Cursor.execute(self, sql.replace("%s", "?"), parameters)

        class Initializing(module.Cursor):
            def __init__(self, connection):
                module.Cursor.__init__(self, connection)

        return Formatting, Initializing

    db = connect()

    for factory in define_cursors(sqlite3):
        with pytest.raises(sqlite3.ProgrammingError, match=with_facts("super()", "from dbaccessor import sqlite3")):
            db.cursor(factory).execute("SELECT 1")
    for factory in define_cursors(stand_in):
        assert db.cursor(factory).execute("SELECT 1").fetchall() == [(1,)]


def test_a_cursor_method_can_be_mocked_after_its_class_has_been_used(connect):
    class Own(sqlite3.Cursor):
        def execute(self, sql):
            return super().execute(sql)

    cursor = connect().cursor(Own)

    with mock.patch.object(Own, "execute") as execute:
        cursor.execute("SELECT 1")

    execute.assert_called_once_with("SELECT 1")


def test_a_cursor_that_calls_super_gets_no_remedy_for_a_closed_connection(connect):
    class Own(sqlite3.Cursor):
        def execute(self, sql):
            return super().execute(sql)

    cursor = connect().cursor(Own)
    cursor.connection.close()

    with pytest.raises(sqlite3.ProgrammingError, match=r"closed database\.$"):
        cursor.execute("SELECT 1")


def test_the_schema_reads_as_it_was_declared(same):
    same(
        "SELECT type, name, sql FROM sqlite_master",
        'SELECT count(*) FROM "main"."sqlite_master" WHERE sqlite_master.type = \'table\'',
        "SELECT name FROM sqlite_master ORDER BY rowid DESC",
        "SELECT count(rowid) FROM sqlite_master m WHERE rowid > 0",
        "SELECT m.name FROM sqlite_master m WHERE m.rowid > 0 ORDER BY m.rowid",
        "SELECT m.name, c.type FROM sqlite_master AS m, pragma_table_info(m.name) c",
        "SELECT a.name FROM (SELECT 1), [sqlite_master] a LEFT JOIN sqlite_master USING (name)",
        "SELECT (SELECT count(*) FROM sqlite_master), 'sqlite_master', 1 IS DISTINCT FROM 'sqlite_master'",
        "SELECT name FROM temp.sqlite_master",
        "SELECT name FROM pragma_table_list() ORDER BY 1",
        "INSERT INTO schema_note SELECT name FROM sqlite_master",
        "PRAGMA table_info(t)",
    )


def test_pragma_table_list_hides_our_tables(connect):
    assert {row[1] for row in connect().execute("PRAGMA table_list")} == {"sqlite_schema", "sqlite_temp_schema"}


def test_errors_have_the_names_texts_and_codes_of_sqlite3(same):
    same(
        *("SELECT * FROM missing", "SELEC 1", "SELECT 'open", "SELECT 1; SELECT 2", "SELECT '\0'", "SELECT '\ud800'"),
        *("BEGIN NOW", "42", "SELECT (", "SELECT ?", "INSERT INTO t (id) VALUES (1), (1)", "VACUUM"),
        *("INSERT INTO t (id) VALUES ('a')", "UPDATE t SET missing = 1"),
        ("executemany", "SELECT ?", [(1,)]),
        ("executescript", "SELECT '\0'"),
    )


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_values_are_bound_as_in_sqlite3(same):
    class Own:
        pass

    values = [float("nan"), True, 2**63, "\ud800", array.array("i", [1]), [], Own(), decimal.Decimal(1)]
    values += [datetime.date(2020, 1, 2), datetime.time(1)]
    same(
        *[("execute", "SELECT ?", (value,)) for value in values],
        *[("execute", "SELECT $1, :a", given) for given in [(1, 2), {"1": 1, "a": 2}, {"1": 1}, "ab", 5]],
        ("execute", "SELECT ?", {"a": 1}),
    )


@pytest.mark.parametrize("isolation_level", ["", None])
def test_ids_and_counts_are_those_of_sqlite3(same, isolation_level):
    upsert = "INSERT INTO t (name) VALUES ('a') ON CONFLICT DO UPDATE SET is_new = 1"
    same(
        *("SELECT 1", upsert, "INSERT INTO t (id) VALUES (7)", upsert, "SELECT last_insert_rowid()"),
        *("INSERT INTO keyed VALUES (1)", "INSERT INTO t (id) VALUES (0)", "WITH c AS (SELECT 1) DELETE FROM keyed"),
        ("executemany", "INSERT INTO t (name) VALUES (?)", list("bcdefg")),
        "SELECT last_insert_rowid(), changes()",
        " ;; SELECT 1",
        isolation_level=isolation_level,
    )


def test_tuning_pragmas_report_what_was_set(same):
    same(
        "PRAGMA cache_size = -64000", "PRAGMA cache_size", "PRAGMA synchronous = NORMAL", "PRAGMA synchronous", "VACUUM"
    )


def test_a_fraction_in_a_pragma_is_ignored(same):
    same("PRAGMA busy_timeout = 2500.7", "PRAGMA busy_timeout", "PRAGMA foreign_keys = 1.0", "PRAGMA foreign_keys")


def test_a_table_may_be_named_optimize(same):
    same(
        "CREATE TABLE optimize (id INTEGER PRIMARY KEY, parent REFERENCES optimize (id))",
        *('CREATE TABLE IF NOT EXISTS "optimize" (a)', "CREATE UNIQUE INDEX i ON optimize (parent)"),
        *("INSERT INTO optimize (id) VALUES (1)", "INSERT INTO main.optimize (id) VALUES (2)"),
        "SELECT * FROM optimize",
    )


def test_another_thread_may_do_what_sqlite3_lets_it_do(connect):
    calls = """
        db.total_changes; db.in_transaction; db.isolation_level; setattr(db, "isolation_level", "IMMEDIATE")
        setattr(db, "row_factory", None); setattr(db, "text_factory", str); db.__enter__() is db; db.iterdump() and 0
        cursor.lastrowid; cursor.rowcount; cursor.description; cursor.setinputsizes(1); cursor.connection is db
        db.cursor(); db.execute("SELECT 1"); db.commit(); db.rollback(); db.close(); db.getlimit(0); cursor.fetchall()
        db.create_function("f", 0, int); db.set_trace_callback(None); db.set_progress_handler(None, 1); cursor.close()
    """

    def story(db):
        cursor = db.executescript(TABLES)
        for rowid in (7, 0):
            cursor.execute("INSERT INTO t (id) VALUES (?)", (rowid,))
        with ThreadPoolExecutor(1) as thread:
            for call in calls.strip().replace("\n", ";").split(";"):
                done = thread.submit(eval, call, {"db": db, "cursor": cursor})
                yield call, str(done.exception()).partition(".")[0] if done.exception() else done.result()

    with contextlib.closing(sqlite3.connect(":memory:")) as local:
        assert list(story(connect())) == list(story(local))


def test_a_query_ignores_a_progress_handler_with_one_warning(connect, caplog):
    extensions._warn_of_progress_handler.cache_clear()
    db = connect()

    for _ in range(2):
        db.set_progress_handler(lambda: True, 1)

    assert db.execute("SELECT 1").fetchall() == [(1,)]
    assert caplog.text.count("the progress handler will never be called") == 1


@pytest.mark.parametrize(("handler", "steps"), [(None, 1), (bool, 0)])
def test_writes_are_rejected_until_the_progress_handler_is_removed(connect, handler, steps):
    db = connect()
    db.executescript("CREATE TABLE t AS SELECT 1 AS a")

    db.set_progress_handler(lambda: True, 1000)

    for call in (db.execute, db.executescript, lambda sql: db.executemany(sql, [()] * 3)):
        with pytest.raises(sqlite3.NotSupportedError, match="progress handler"):
            call("DELETE FROM t")
    with pytest.raises(sqlite3.NotSupportedError, match="progress handler"):
        db.executescript("BEGIN; DELETE FROM t WHERE a = 1; DELETE FROM t WHERE a = 2")
    db.set_progress_handler(handler, steps)
    assert db.execute("DELETE FROM t").rowcount == 1


def test_bad_definition_fails_immediately(connect):
    db = connect()

    with pytest.raises(sqlite3.Error):
        db.create_function("f", -100, abs)
    with pytest.raises(TypeError):
        db.create_collation("c", 42)


def test_page_count_falls_when_rows_are_deleted(same):
    same(
        *("PRAGMA page_count", "INSERT INTO schema_note VALUES (zeroblob(99999))", "PRAGMA page_count"),
        *("DELETE FROM schema_note", "COMMIT", "VACUUM", "PRAGMA page_count", "PRAGMA freelist_count"),
    )


def test_a_busy_database_is_locked(connect):
    connect().execute("BEGIN IMMEDIATE")

    with pytest.raises(dbapi.Unavailable, match=r"^database is locked$") as raised:
        connect(timeout=0).execute("BEGIN IMMEDIATE")

    assert type(raised.value).__name__ == "OperationalError"
    assert pickle.loads(pickle.dumps(raised.value)).sqlite_errorname == "SQLITE_BUSY"


@pytest.mark.parametrize("sql", ["ATTACH ':memory:' AS other", "VACUUM INTO 'copy'", "PRAGMA max_page_count = 1"])
def test_what_only_sqlite3_can_do_is_not_supported(connect, sql):
    with pytest.raises(sqlite3.NotSupportedError):
        connect().execute(sql)


def test_objects_have_the_types_of_sqlite3(connect):
    db = connect()
    cursor = db.execute("SELECT 1 AS a")
    row = cursor.fetchone()

    assert isinstance(db, sqlite3.Connection)
    assert isinstance(cursor, sqlite3.Cursor)
    assert isinstance(cursor, stand_in.Cursor)
    assert yaml.safe_dump(row) == "- 1\n"
    assert dict(stand_in.Row(cursor, row)) == {"a": 1}


def test_subclasses_of_the_standard_types_run_on_the_cluster(connect):
    class Upper(sqlite3.Cursor):
        def execute(self, sql):
            return super().execute(sql.upper())

    class Prepared(sqlite3.Connection):
        def __init__(self, *arguments, **keywords):
            super().__init__(*arguments, **keywords)
            self.cursor(Upper).execute("create table t (a)")

    assert isinstance(connect(factory=Prepared), Prepared)
    assert connect().execute("SELECT name FROM sqlite_master").fetchall() == [("T",)]


def test_inherited_c_methods_refuse_to_store_anything(connect):
    db = connect()

    with pytest.raises(sqlite3.ProgrammingError), contextlib.closing(sqlite3.connect(":memory:")) as local:
        local.backup(db)
    with pytest.raises(sqlite3.ProgrammingError):
        sqlite3.Cursor(db).execute("CREATE TABLE t (a)")
    with pytest.raises(sqlite3.OperationalError):
        sqlite3.Cursor.execute(db.cursor(), "CREATE TABLE t (a)")


def test_the_option_gives_the_same_connection(empty):
    with contextlib.closing(dbaccessor.connect(**empty, like_sqlite3=True)) as db:
        assert isinstance(db, stand_in.Connection)
        assert db.execute("SELECT name FROM sqlite_master").fetchall() == []
        assert db.execute("PRAGMA busy_timeout").fetchall() == [(5000,)]


def test_without_a_cluster_only_memory_is_opened(tmp_path):
    with contextlib.closing(stand_in.connect(":memory:")) as db:
        assert type(db) is sqlite3.Connection
    with pytest.raises(stand_in.ProgrammingError, match="no cluster is configured"):
        stand_in.connect(tmp_path / "app.db")


def test_the_module_has_all_names_of_the_standard_one():
    names = [name for name in dir(sqlite3) if not name.startswith("_")]

    own = {name for name in names if getattr(stand_in, name) is not getattr(sqlite3, name)}

    assert own == {"Connection", "Cursor", "connect", "dbapi2"}
