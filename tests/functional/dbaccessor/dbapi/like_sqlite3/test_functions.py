"""A program's own functions, collations and time zone give sqlite3's results, or an error."""

import datetime
import functools
import re
import textwrap
import time

import pytest

from dbaccessor import dbapi


def test_a_regexp_that_is_false_for_null_keeps_its_results(same):
    def story(db):
        db.create_function("regexp", 2, lambda pattern, text: text is not None and bool(re.search(pattern, text)))
        db.execute("CREATE TABLE t (a)")
        db.execute("INSERT INTO t VALUES ('x'), ('y'), (NULL)")
        cursor = db.execute("SELECT a REGEXP 'x', NOT a REGEXP ? || '$' = 1, regexp('x', a) + 1 FROM t", ["x"])
        yield cursor.fetchall()
        yield cursor.description
        yield db.execute("DELETE FROM t WHERE a NOT REGEXP 'x' AND 1").rowcount

    same(story)


def test_a_regexp_that_takes_only_text_finds_no_number(same):
    def story(db):
        db.create_function("regexp", 2, lambda pattern, text: isinstance(text, str) and bool(re.search(pattern, text)))
        db.execute("CREATE TABLE t (v)")
        db.execute("INSERT INTO t VALUES ('1'), (1), (1.5), (x'31'), (NULL)")
        columns = (
            "v REGEXP '1', t.v NOT REGEXP '1', regexp('1', v), abs((v)) REGEXP '1', (v || '') REGEXP '1',"
            " ? REGEXP (v || '')"
        )
        cursor = db.execute(f"SELECT {columns} FROM t", [1])
        yield cursor.fetchall()
        yield cursor.description
        yield db.execute("DELETE FROM t WHERE (v) REGEXP ?", ["1"]).rowcount

    same(story)


@pytest.mark.parametrize("condition", ["? REGEXP '^b'", "NOT (?) NOT REGEXP '^b'", "regexp('^b', max(?, 'a'))"])
def test_a_blob_fails_unless_the_regexp_reads_it_as_text(db, condition):
    db.create_function("regexp", 2, lambda pattern, text: text is not None and bool(re.search(pattern, text)))
    cursor = db.execute(f"SELECT {condition}, ?", ["bc", 7])
    assert (cursor.fetchall(), cursor.description[0][0]) == ([(1, 7)], condition)
    with pytest.raises(dbapi.OperationalError, match="blob"):
        db.execute(f"SELECT {condition}", [b"xyz"])

    db.create_function("regexp", 2, lambda pattern, text: None if text is None else bool(re.search(pattern, str(text))))
    assert db.execute(f"SELECT {condition}", [b"xyz"]).scalar() == 1


def test_a_plain_regexp_takes_any_operand(same):
    def story(db):
        db.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text)))
        db.execute("CREATE TABLE t (a CHECK (a REGEXP '.'))")
        db.execute("INSERT INTO t VALUES ('x'), ('y')")
        for operand in (
            "a || 'x'",
            "max(a)",
            "lag(a, 1, 'x') OVER ()",
            "CASE WHEN 1 THEN a END",
            "CAST(a AS TEXT)",
            "(SELECT max(a) FROM t)",
            "a COLLATE NOCASE",
            "main.t.a",
        ):
            cursor = db.execute(f"SELECT {operand} REGEXP '^x' FROM t")
            yield cursor.fetchall(), cursor.description

    same(story)


def test_a_blob_as_the_pattern_is_an_error(db):
    def lenient(pattern, text):
        try:
            return bool(re.search(pattern, text))
        except TypeError:
            return False

    db.create_function("regexp", 2, lenient)

    with pytest.raises(dbapi.OperationalError):
        db.execute("SELECT ? REGEXP ?", [b"ab", b"^a"])


@pytest.mark.parametrize(
    ("name", "count", "use", "other"),
    [("current_timestamp", 0, "CURRENT_TIMESTAMP", "'current_timestamp'"), ("->>", 2, "'[1]' ->> 0", "'[1]' -> 0")],
)
def test_a_keyword_or_an_operator_that_calls_a_function_in_python_is_refused(db, name, count, use, other):
    db.create_function(name, count, lambda *_: "mine")

    with pytest.raises(dbapi.NotSupportedError, match=f"{name} is defined in Python"):
        db.execute(f"INSERT INTO t (name) VALUES ({use})")
    db.execute(f"INSERT INTO t (name) VALUES ({other})")


def test_regexp_with_different_results_cannot_replace_the_one_in_the_schema(db):
    db.execute("CREATE TABLE phone (number CHECK (number REGEXP '^[0-9]+$'))")
    db.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text)))

    with pytest.raises(dbapi.NotSupportedError, match="phone would keep using"):
        db.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text.replace("-", ""))))


def test_regexp_that_is_false_for_null_can_be_defined_despite_a_check_constraint(db):
    db.execute("CREATE TABLE phone (number CHECK (number REGEXP '^[0-9]+$'))")

    db.create_function("regexp", 2, lambda pattern, text: text is not None and bool(re.search(pattern, text)))

    assert db.execute("INSERT INTO phone VALUES ('12')").rowcount == 1
    with pytest.raises(dbapi.IntegrityError):
        db.execute("INSERT INTO phone VALUES ('none')")


def test_a_regexp_that_differs_only_for_numbers_fails_only_for_them(db):
    db.create_function("regexp", 2, lambda p, t: None if t is None else isinstance(t, str) and bool(re.search(p, t)))

    assert db.execute("SELECT ? REGEXP '1'", ["1"]).scalar() == 1
    with pytest.raises(dbapi.OperationalError, match="integer"):
        db.execute("SELECT ? REGEXP '1'", [1])


def test_a_regexp_that_reads_null_as_text_is_not_replaced(db):
    db.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text or "")))

    with pytest.raises(dbapi.NotSupportedError, match="regexp is defined in Python"):
        db.execute("SELECT NULL REGEXP '^$'")


@pytest.mark.parametrize(
    "regexp",
    [
        lambda pattern, text: bool(text and re.search(pattern, text)),
        lambda pattern, text: bool(pattern and re.search(pattern, text)),
        lambda pattern, text: bool(re.search(pattern, text.lower())),
        lambda pattern, text: bool(re.search(pattern, text.strip())),
        lambda pattern, text: bool(re.search(pattern, text, re.ASCII)),
        lambda pattern, text: bool(re.search(pattern, text, re.VERBOSE)),
        lambda pattern, text: bool(re.search(pattern, text.replace("-", ""))),
    ],
)
def test_a_regexp_that_only_resembles_search_is_not_replaced(db, regexp):
    db.create_function("regexp", 2, regexp)

    with pytest.raises(dbapi.NotSupportedError, match="regexp is defined in Python"):
        db.execute("SELECT 'A' REGEXP 'a'")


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
    """
    names = {"__name__": "peewee", "datetime": datetime}
    exec(textwrap.dedent(source), names)
    return {"date_part": names["_sqlite_date_part"], "date_trunc": names["_sqlite_date_trunc"]}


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

    with pytest.raises(dbapi.NotSupportedError, match="person would keep using SQLite's built-in nocase"):
        db.create_collation("nocase", lambda a, b: 0)
    with pytest.raises(dbapi.NotSupportedError, match="BINARY"):
        db.create_collation("binary", lambda a, b: 0)


def test_like_sqlite3_cannot_replace_a_function_that_the_schema_calls(connect):
    db = connect(like_sqlite3=True)
    db.execute("CREATE TABLE person (name, folded AS (lower(name)))")

    with pytest.raises(dbapi.NotSupportedError, match="person would keep using SQLite's built-in lower"):
        db.create_function("lower", 1, str.casefold)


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
