"""A program's own functions, collations and time zone give sqlite3's results, or an error."""

import datetime
import functools
import re
import textwrap
import time

import pytest
from django.db.backends.sqlite3 import _functions as django_functions

from dbaccessor import dbapi
from dbaccessor.dbapi import built_ins


def test_the_regexp_of_peewee_4_is_false_for_null(same, peewee):
    def story(db):
        db.create_function("regexp", 2, peewee["regexp"])
        db.execute("CREATE TABLE t (a)")
        db.execute("INSERT INTO t VALUES ('x'), ('y'), (NULL)")
        cursor = db.execute("SELECT a REGEXP 'x', NOT a REGEXP ? || '$' = 1, regexp('x', a) + 1 FROM t", ["x"])
        yield cursor.fetchall()
        yield cursor.description
        yield db.execute("DELETE FROM t WHERE a NOT REGEXP 'x' AND 1").rowcount

    same(story)


def test_a_quoted_call_of_the_regexp_of_peewee_4_is_refused(db, peewee):
    db.create_function("regexp", 2, peewee["regexp"])

    with pytest.raises(dbapi.NotSupportedError, match="REGEXP"):
        db.execute("""SELECT "regexp"('x', NULL)""")


@pytest.mark.parametrize(
    ("name", "count", "use", "other"),
    [("current_timestamp", 0, "CURRENT_TIMESTAMP", "'current_timestamp'"), ("->>", 2, "'[1]' ->> 0", "'[1]' -> 0")],
)
def test_a_keyword_or_an_operator_that_calls_a_function_in_python_is_refused(db, name, count, use, other):
    db.create_function(name, count, lambda *_: "mine")

    with pytest.raises(dbapi.NotSupportedError, match=f"{name} is defined in Python"):
        db.execute(f"INSERT INTO t (name) VALUES ({use})")
    db.execute(f"INSERT INTO t (name) VALUES ({other})")


@pytest.fixture
def peewee():
    """Functions with the same names and results as peewee's."""
    source = """
        def parse(text):
            is_time = text[2] == ":"
            return datetime.datetime.fromisoformat(f"1900-01-01 {text}" if is_time else text)
        def _sqlite_date_part(unit, text):
            return getattr(parse(text), unit) if text else None
        def _sqlite_date_trunc(unit, text):
            return f"{parse(text):%Y-%m}-01 00:00:00" if text else None
        def _sqlite_regexp(pattern, text):
            return text is not None and bool(re.search(pattern, text))
    """
    names = {"__name__": "peewee", "datetime": datetime, "re": re}
    exec(textwrap.dedent(source), names)
    return {name: names[f"_sqlite_{name}"] for name in ("date_part", "date_trunc", "regexp")}


def test_the_date_functions_of_peewee_work_in_a_transaction(same, peewee):
    texts = ["2020-12-31 23:59:59.999999-02:00", "2021-03-04", "2021-03-04T05:06", "23:30:01+02:00", "07:08", "", None]

    def story(db):
        for name, function in peewee.items():
            db.create_function(name, 2, function)
        db.execute("CREATE TABLE t (a)")
        db.executemany("INSERT INTO t VALUES (?)", [(text,) for text in texts])
        for unit in ("year", "month", "day", "hour", "minute", "second"):
            cursor = db.execute("SELECT date_part(?, a), date_part(?1, date_trunc('month', a)) FROM t", (unit,))
            yield cursor.fetchall()
            yield cursor.description
        yield db.execute("SELECT date_part(?, max(a, ?)), ? FROM t", ("year", "2021-01-01", 7)).fetchall()
        yield db.execute("SELECT date_part('year', max(a)) FROM t").fetchall()

    same(story)


@pytest.mark.parametrize("text", ["2021-3-4", "20210304", "2021-03-04 05:06+02:00", "now"])
def test_a_date_that_only_peewee_may_understand_is_an_error(db, peewee, text):
    db.create_function("date_part", 2, peewee["date_part"])

    with pytest.raises(dbapi.OperationalError, match=f"date_part.*{re.escape(text)}"):
        db.execute("SELECT date_part('hour', ?)", [text])


def test_a_function_that_only_comes_from_peewee_is_not_replaced(db, peewee):
    in_utc = functools.wraps(peewee["date_part"])(lambda unit, text: 0)

    for function in (in_utc, peewee["date_trunc"]):
        db.create_function("date_part", 2, function)
        with pytest.raises(dbapi.NotSupportedError, match="date_part is defined in Python"):
            db.execute("SELECT date_part('hour', '2021-03-04')")


def test_a_collation_that_a_column_has_cannot_be_replaced(connect):
    db = connect()
    db.execute("CREATE TABLE person (name COLLATE NOCASE)")

    with pytest.raises(dbapi.NotSupportedError, match="person would keep using the built-in nocase"):
        db.create_collation("nocase", lambda a, b: 0)
    with pytest.raises(dbapi.NotSupportedError, match="BINARY"):
        db.create_collation("binary", lambda a, b: 0)


@pytest.mark.parametrize("like_sqlite3", [False, True])
def test_a_function_that_the_schema_calls_cannot_be_replaced(connect, like_sqlite3):
    db = connect(like_sqlite3=like_sqlite3)
    db.executescript(
        "CREATE TABLE log (name CHECK (name REGEXP '.'), code AS (md5(name)));"
        "CREATE UNIQUE INDEX folded ON log (lower(name)); CREATE VIEW names AS SELECT string_agg(name, ',') FROM log"
    )

    for method, name, count, dependent in (
        (db.create_function, "lower", 1, "folded"),
        (db.create_function, "regexp", 2, "log"),
        (db.create_function, "MD5", 1, "log"),
        (db.create_aggregate, "string_agg", 2, "names"),
        (db.create_window_function, "string_agg", 2, "names"),
    ):
        with pytest.raises(dbapi.NotSupportedError, match=f"{dependent} would keep using the built-in {name.lower()}"):
            method(name, count, lambda *_: 0)
    db.create_function("log", 1, abs)
    django_functions.register(db)
    assert db.execute("INSERT INTO log VALUES ('a')").rowcount == 1
    db.executescript("DROP VIEW names")


@pytest.mark.parametrize("options", [{}, {"autocommit": True}, {"like_sqlite3": True}])
@pytest.mark.parametrize(
    ("redefine", "key"),
    [
        (lambda db: db.create_function("lower", 1, str.lower, deterministic=True), "lower(name)"),
        (lambda db: db.create_collation("nocase", lambda a, b: 0), "name COLLATE NOCASE"),
        (lambda db: db.execute("PRAGMA case_sensitive_like = ON"), "name LIKE 'a'"),
    ],
)
def test_no_statement_uses_a_later_index_with_a_built_in_that_was_replaced(db, connect, options, redefine, key):
    service = connect(**options)
    redefine(service)
    with service:
        service.execute("INSERT INTO t (name) VALUES ('before')")

    db.execute(f"CREATE UNIQUE INDEX later ON t ({key})")

    for call in (
        lambda: service.execute("SELECT name FROM t"),
        lambda: service.execute("INSERT INTO t (name) VALUES ('Ärger')"),
        lambda: service.executemany("INSERT INTO t (name) VALUES (?)", [("Ärger",), ("ärger",)]),
    ):
        with pytest.raises(dbapi.NotSupportedError, match="later"):
            call()
    service.execute("DROP INDEX later")
    assert service.execute("SELECT name FROM t").fetchall() == [("before",)]


def test_each_function_of_the_leader_is_known_as_built_in(db):
    names = {name for (name,) in db.execute("SELECT name FROM pragma_function_list")}

    assert {"lower", "regexp"} <= names
    assert {name for name in names if not built_ins.is_overridden_by(name, abs)} == set()


@pytest.fixture
def _other_time_zone(empty):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "ODD-3:17")
        time.tzset()
        yield
    time.tzset()


def test_localtime_works_in_the_time_zone_of_the_leader(same):
    same(lambda db: db.execute("SELECT datetime(0, 'unixepoch', 'localtime')"))


@pytest.mark.usefixtures("_other_time_zone")
def test_localtime_works_in_another_time_zone(same):
    def story(db):
        db.execute("CREATE TABLE t (at, zone DEFAULT (datetime(0, 'unixepoch', 'localtime')))")
        db.executemany("INSERT INTO t (at) VALUES (datetime('2020-01-01', ?))", [("utc",)])
        yield from db.execute("SELECT *, datetime(max('2020-01-01', 1), 'LocalTime') FROM t")

    same(story)


def test_changes_counts_the_last_row_of_executemany(same):
    def story(db):
        db.execute("CREATE TABLE t (a)")
        db.executemany("INSERT INTO t VALUES (?)", [(n,) for n in range(9)])
        yield from db.execute("SELECT changes(), total_changes()")

    same(story)
