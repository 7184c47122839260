"""`statements.check`: which SQL statements and values are refused, and which must pass."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Sequence

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from dbaccessor import errors
from dbaccessor.sql import column_types, statements, tokens
from dbaccessor.sql.statements import Kind
from message_facts import with_facts


@pytest.mark.parametrize(
    ("sql", "verb", "kind", "parameters"),
    [
        ("SELECT 1", "SELECT", Kind.READ, 0),
        ("  select ? -- a comment with ; and RETURNING", "SELECT", Kind.READ, 1),
        ("VALUES (?, ?)", "VALUES", Kind.READ, 2),
        ("EXPLAIN QUERY PLAN SELECT 1", "EXPLAIN", Kind.READ, 0),
        ("PRAGMA table_info(t)", "PRAGMA", Kind.READ, 0),
        ("PRAGMA page_count", "PRAGMA", Kind.READ, 0),
        ("INSERT INTO t VALUES ('?', \"?\", [?], `?`, ?);", "INSERT", Kind.WRITE, 1),
        ("INSERT INTO t VALUES ('it''s returning;')", "INSERT", Kind.WRITE, 0),
        ('SELECT "returning" FROM t', "SELECT", Kind.READ, 0),
        ("/* one; */ DELETE FROM t /* unfinished", "DELETE", Kind.WRITE, 0),
        ("UPDATE t SET a = a->>'$.x' || ?", "UPDATE", Kind.WRITE, 1),
        ("REPLACE INTO t(a) SELECT 1e-5", "REPLACE", Kind.WRITE, 0),
        ("WITH x(a) AS (SELECT 1) SELECT a FROM x", "SELECT", Kind.READ, 0),
        ("WITH x AS (SELECT 1 UNION SELECT 2) INSERT INTO t SELECT * FROM x", "INSERT", Kind.WRITE, 0),
        ("with recursive c(x) as (values (1)) delete from t where a in c", "DELETE", Kind.WRITE, 0),
        ("WITH \u017felect AS (SELECT 1) DELETE FROM t", "DELETE", Kind.WRITE, 0),
        ("CREATE TABLE date(date TEXT, timestamp INTEGER DEFAULT 0, boolean)", "CREATE", Kind.WRITE, 0),
        ("CREATE INDEX i ON t(a, date)", "CREATE", Kind.WRITE, 0),
        ("CREATE TABLE t(a INTEGER PRIMARY KEY, b UNIQUE ON CONFLICT REPLACE)", "CREATE", Kind.WRITE, 0),
        ("ALTER TABLE t RENAME COLUMN a TO date", "ALTER", Kind.WRITE, 0),
        ("CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; DELETE FROM u; END;", "CREATE", Kind.WRITE, 0),
        ("CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT CASE WHEN 1 THEN 2 END; END", "CREATE", Kind.WRITE, 0),
        ("BEGIN IMMEDIATE", "BEGIN", Kind.CONTROL, 0),
        ("ROLLBACK TRANSACTION TO SAVEPOINT s", "ROLLBACK", Kind.SAVEPOINT, 0),
        ("RELEASE s", "RELEASE", Kind.SAVEPOINT, 0),
        ("PRAGMA user_version = 7", "PRAGMA", Kind.WRITE, 0),
        ('PRAGMA "main".table_xinfo("t")', "PRAGMA", Kind.READ, 0),
        ("SELECT ?3, ?, ?1", "SELECT", Kind.READ, 4),
        ("CREATE TRIGGER g AFTER INSERT ON t BEGIN UPDATE u SET end = 1; SELECT end; END", "CREATE", Kind.WRITE, 0),
        ("CREATE TABLE t AS SELECT a, b date FROM u", "CREATE", Kind.WRITE, 0),
        ("CREATE TABLE t(a TIMESTAMP WITH TIME ZONE, b DATETIME(6), CHECK (a) )", "CREATE", Kind.WRITE, 0),
        ("COMMIT", "COMMIT", Kind.CONTROL, 0),
        ("SELECT é, 🙂", "SELECT", Kind.READ, 0),
        ("\ufeffSELECT a", "SELECT", Kind.READ, 0),
        ("SELECT * FROM pragma_table_info('t'), pragma_function_list", "SELECT", Kind.READ, 0),
        ("SELECT optimize, pragmatic FROM t", "SELECT", Kind.READ, 0),
    ],
)
def test_good_statements_pass_and_are_understood(sql: str, verb: str, kind: Kind, parameters: int):
    found = statements.check(sql, (1,) * parameters)

    assert (found.verb, found.kind, found.sql, found.returning) == (verb, kind, sql, False)


@pytest.mark.parametrize(
    ("sql", "reason"),
    [
        ("SELECT 1; SELECT 2", "several"),
        ("SELECT 1;; SELECT 2", "several"),
        ("; SELECT 1", "several"),
        ("CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END; DROP TABLE t", "several"),
        ("", "empty"),
        (" -- nothing", "empty"),
        (";", "empty"),
        ("()", "empty"),
        ("SELECT 'unfinished", "quotes"),
        ('SELECT "unfinished', "quotes"),
        ("SELECT 1\0", "NUL"),
        ("SELECT '\ud800'", "Unicode"),
        ("WITH x AS (SELECT 1)", "no SELECT, INSERT"),
        ("ATTACH 'x' AS y", "ATTACH"),
        ("DETACH y", "DETACH"),
        ("SELECT $a(x)", "not a valid parameter"),
        ("SELECT #1", "not a valid parameter"),
        ("SELECT ?" + "9" * 5000, "more than 32766 parameters"),
        ("SELECT ha_controller_columns('PRAGMA delete_database')", "ha_controller_columns"),
        ('SELECT "ha_controller_token" (1)', "ha_controller_token"),
        ("PRAGMA main.delete_database", "delete_database"),
        ("PRAGMA main.page_size = 512", "page_size"),
        ("PRAGMA", "PRAGMA"),
        ("PRAGMA journal_mode=DELETE", "journal_mode"),
        ("PRAGMA delete_database", "delete_database"),
        ('PRAGMA "query_only"=table_info', "plain name"),
        ("EXPLAIN PRAGMA delete_database", "EXPLAIN PRAGMA"),
        ("explain query /**/ plan pragma query_only=1", "EXPLAIN PRAGMA"),
        ("SELECT * FROM pragma_optimize(65538)", "pragma_optimize"),
        ("CREATE VIEW v AS SELECT * FROM 'Pragma_Optimize'", "pragma_optimize"),
        ("SELECT Optimize (t) FROM t", "optimize"),
        ("SELECT 1 FROM t JOIN u ON optimize(t)", "optimize"),
        ("CREATE VIEW v AS SELECT 1 FROM t JOIN u ON optimize(t)", "optimize"),
        ("CREATE INDEX i ON optimize (optimize(t))", "optimize"),
        ("(SELECT 1)", "must begin with a keyword"),
        ("SELECT\N{NO-BREAK SPACE}1", "unknown.*space.*00A0"),
        ("SELECT " + "?," * 32767 + "?", "more than 32766 parameters"),
        ("SELECT '" + "x" * 1_000_001 + "'", "longer"),
    ],
)
def test_bad_statements_are_refused_with_their_reason(sql: str, reason: str):
    with pytest.raises(errors.Refused, match=reason):
        statements.check(sql)


@pytest.mark.parametrize(
    ("sql", "params", "reason"),
    [
        ("SELECT ?", (), "1 parameters, and 0 values"),
        ("SELECT 1", (1,), "0 parameters, and 1 values"),
        ("SELECT '?'", (1,), "0 parameters"),
        ("SELECT ?", ("a\0b",), "value 1: the text contains NUL"),
        ("SELECT ?, ?", (1, "\udfff"), "value 2: the text is not valid Unicode"),
        ("SELECT ?", (2**63,), "64 bits"),
        ("SELECT ?", (-(2**63) - 1,), "64 bits"),
        ("SELECT ?", (float("nan"),), "NULL"),
        ("SELECT ?", (object(),), "object cannot be stored"),
        ("SELECT ?", "x", "parameters of type str"),
        ("SELECT :a", (1,), "the named parameter :a"),
        ("SELECT :a, @b", {"a": 1}, with_facts("no value", "@b")),
        ("SELECT :a", {"a": 2**64}, "value :a: "),
        ("SELECT ?, ?", {1, 2}, "parameters of type set"),
        ("SELECT ?", {"a": 1}, "the values are in a dict"),
    ],
)
def test_bad_values_are_refused_with_their_place_and_reason(sql: str, params: Sequence[object], reason: str):
    with pytest.raises(errors.Refused, match=reason):
        statements.check(sql, params)


def test_good_values_pass():
    values = (0, True, 2**63 - 1, -(2**63), 1.5, float("inf"), "", "é", b"", b"\0", None)

    assert statements.read("VALUES (" + ",".join("?" * len(values)) + ")").bind(values) == values


# SQLite itself is the judge: the client must notice each statement that writes and returns rows there. The
# pieces are those with which a tokenizer can be led astray.
_PIECES = [
    *("RETURNING", "returning", "Returning", "a", "*", "1", ".5", "1e5", "0x1f", "'", '"', "`", "[", "]", "''"),
    *("--", "\n", "/*", "*/", "/**/", " ", "\t", "\x0b", "\x0c", ";", "?", "x'00'", "'x'", '"a"', "`a`", "[a]"),
    *("WHERE", "AND", "a=", "=1", "VALUES(1)", "SELECT 1", "ON CONFLICT DO NOTHING", "é", "🙂", "\u00a0", "_", "$"),
    *("INSERT INTO t", "DELETE FROM t", "UPDATE t SET a=1", "REPLACE INTO t", "WITH x AS (SELECT 1)", "\ufeff"),
]


def _returns_rows_and_writes(sql: str) -> bool:
    database = sqlite3.connect(":memory:")
    try:
        database.execute("CREATE TABLE t(a)")
        database.execute("INSERT INTO t VALUES(0)")
        database.commit()
        cursor = database.execute(sql, (1,) * sql.count("?"))
        returns = cursor.description is not None
        cursor.fetchall()
        return returns and database.in_transaction
    except (sqlite3.Error, sqlite3.Warning, sqlite3.ProgrammingError):
        return False
    finally:
        database.close()


@given(
    st.sampled_from(["INSERT INTO t VALUES(1)", "DELETE FROM t", "UPDATE t SET a=1 WHERE a=0", ""]),
    st.lists(st.sampled_from(_PIECES), max_size=8),
)
@example("INSERT INTO t VALUES(1)", ["RETURNING", " ", "a"])
@example("DELETE FROM t", ["/**/", "returning", "*"])
@example("DELETE FROM t", ["WHERE", " ", "a=", "0x1f", "RETURNING", "*"])
def test_write_with_returning_never_passes_as_a_plain_write(beginning: str, pieces: list[str]):
    sql = beginning + " " + "".join(pieces)
    if not _returns_rows_and_writes(sql):
        return

    with contextlib.suppress(errors.Refused):
        assert statements.read(sql).returning


def test_sqlite_oracle_detects_writes_that_return_rows():
    assert _returns_rows_and_writes("INSERT INTO t VALUES(1) RETURNING a")
    assert not _returns_rows_and_writes("INSERT INTO t VALUES(1)")
    assert not _returns_rows_and_writes("SELECT a FROM t")


_COLUMN_PIECES = ["a", '"a"', "'a'", "[a]", "BOOLEAN", "boolean", '"BOOLEAN"', "'date'", "[DATETIME]", "`timestamp`"]
_COLUMN_PIECES += ["नाम", "a€", "e\u0301", "\ufeffa", "\vBOOLEAN", "\v", "\N{NO-BREAK SPACE}", "a$"]
_COLUMN_PIECES += ["(1)", ",", " ", "/**/", "TEXT", "NOT NULL", "DEFAULT", "1", "COLUMN", "ADD", "PRIMARY KEY", "date"]
_COLUMN_PIECES += ["GENERATED", "ALWAYS", "AS (1)", "        ", "CONSTRAINT", "UNIQUE", "KEY", "(", ")", "','"]


@given(
    st.sampled_from(["CREATE TABLE u(", "ALTER TABLE t ADD "]), st.lists(st.sampled_from(_COLUMN_PIECES), max_size=8)
)
@example("CREATE TABLE u(", ["a", "BOOLEAN"])
@example("CREATE TABLE u(", ["नाम", "\vBOOLEAN", ",", "a€", "'date'", "(1)", ",", "b", "[DATETIME]", "KEY"])
@example("CREATE TABLE u(", ["a", "date", "        ", "        ", "ALWAYS"])
@example("CREATE TABLE u(", ["a", ",", "b", "date", "GENERATED", "ALWAYS", "AS (1)"])
@example("ALTER TABLE t ADD ", ["COLUMN", "COLUMN", "BOOLEAN"])
@example("ALTER TABLE t ADD ", ["COLUMN", "a", "'date'"])
@example("CREATE TABLE u(", ["a", "[a]", "नाम"])  # SQLite cuts this type in the middle of a letter.
def test_no_column_keeps_a_boolean_or_date_type(beginning: str, pieces: list[str]):
    sql = beginning + " ".join(pieces) + (")" if "(" in beginning else "")
    database = sqlite3.connect(":memory:")
    database.text_factory = lambda raw: raw.decode(errors="replace")
    database.execute("CREATE TABLE t(x)")
    try:
        database.execute(column_types.rewrite(statements.read(sql).sql))
    except (sqlite3.Error, errors.Refused):
        return
    else:
        info = [*database.execute("PRAGMA table_xinfo(t)"), *database.execute("PRAGMA table_xinfo(u)")]
    finally:
        database.close()
    assert not {row[2].upper() for row in info} & {"BOOLEAN", "DATE", "DATETIME", "TIMESTAMP"}


def test_only_boolean_and_date_types_are_rewritten():
    sql = 'CREATE TABLE date (date date NOT NULL, b"BOOLEAN", c DECIMAL(1, 2), CONSTRAINT date UNIQUE (c, date))'

    assert column_types.rewrite(sql) == sql.replace("date NOT", "date(0) NOT").replace('"BOOLEAN"', " BOOLEAN(0)")


@given(st.lists(st.sampled_from(["?", "?1", "?3", ":a", "@a", ":b", "$a::b", "':a'"]), min_size=1, max_size=6))
def test_parameters_are_numbered_as_sqlite_numbers_them(marks: list[str]):
    sql = "SELECT " + ", ".join(marks)
    count = len(statements.read(sql).parameters)

    with contextlib.closing(sqlite3.connect(":memory:")) as database, pytest.raises(sqlite3.ProgrammingError) as raised:
        database.execute(sql, [0] * 99)

    assert f"uses {count}, and there are 99" in str(raised.value)


_SCRIPT_PIECES = [";", "END", "CASE", "';'", "SELECT 1", "CREATE", "TEMP", "TRIGGER", "BEGIN", "/*;*/", "-- ;\n"]


@given(st.lists(st.sampled_from(_SCRIPT_PIECES), max_size=14))
def test_a_script_is_split_where_sqlite_sees_a_complete_statement(pieces: list[str]):
    *complete, _ = tokens.split_script(" ".join([*pieces, "last"]))

    for sql in complete:
        assert sqlite3.complete_statement(sql + "\n;")
        assert tokens.split(sql)


@given(st.text(max_size=40))
def test_arbitrary_text_is_accepted_or_raises_refused(sql: str):
    try:
        statements.check(sql)
    except errors.Refused:
        pass


@pytest.mark.parametrize(
    "sql", ["CREATE TEMP TABLE t(a)", "create temporary view v as select 1", 'CREATE TABLE "temp".t(a)']
)
def test_temporary_tables_are_noticed(sql: str):
    assert statements.check(sql).temporary


def test_a_table_may_be_called_temp():
    assert not statements.check("CREATE TABLE t(temp TEXT)").temporary


@pytest.mark.parametrize("columns", ["*", "t.*", "a, *", "DISTINCT *", "rowid", 't."oid"'])
def test_wildcards_and_rowids_are_implicit_columns(columns: str):
    assert statements.check(f"SELECT {columns} FROM t").has_implicit_columns


@pytest.mark.parametrize("sql", ["SELECT a * 2, count(*), '*' FROM t", "SELECT a FROM (SELECT * FROM t)"])
def test_named_columns_are_not_implicit(sql: str):
    assert not statements.check(sql).has_implicit_columns


@pytest.mark.parametrize(
    ("sql", "name"),
    [
        ("DROP TABLE t", "t"),
        ("drop/**/table If Exists main . größe; -- x", "größe"),
        ('DROP TABLE "a ""b"" c"', 'a "b" c'),
        ("DROP TABLE 'it''s'", "it's"),
        ("DROP TABLE [a[[b]", "a[[b"),
        ("DROP INDEX t", None),
        ("DELETE FROM t", None),
        ("VACUUM", None),
        ("CREATE TABLE t (n)", None),
    ],
)
def test_dropped_table_returns_the_name_of_the_table(sql: str, name: str | None):
    assert statements.dropped_table(sql) == name


def test_the_table_of_each_pragma_is_refused_unless_the_pragma_only_describes():
    database = sqlite3.connect(":memory:")
    names = [name for (name,) in database.execute("PRAGMA pragma_list")]
    database.close()

    for name in names:
        try:
            statements.read(f"SELECT * FROM pragma_{name}")
        except errors.Refused:
            continue
        assert statements.read(f"PRAGMA {name}").kind is Kind.READ
    assert len(names) > 50 and statements.read("SELECT pragma_id FROM pragma_notes")


def test_long_statements_are_read_once_while_they_fit_into_the_cache():
    def text(number: int, characters: int) -> str:
        return f"SELECT {number}, '{'x' * characters}'"

    first = [statements.read(text(number, 3000)) for number in range(100)]
    assert all(statements.read(statement.sql) is statement for statement in first)

    for number in range(3):
        statements.read(text(number, 900_000))

    assert sum(map(len, statements._long_cache)) <= statements._MAX_LONG_CHARACTERS
