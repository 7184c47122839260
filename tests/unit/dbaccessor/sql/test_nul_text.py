"""Detecting statements that construct text containing NUL."""

import sqlite3
from contextlib import closing

import pytest

from dbaccessor.sql import nul_text, tokens


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT 'a' || char(0) || 'b'",
        "SELECT DISTINCT CHAR (97, 0x00, 98)",
        "SELECT CAST(x'610062' AS TEXT)",
        "SELECT 'a' || X'00' || 'b'",
        "SELECT replace('a b', ' ', char(0))",
        "SELECT CASE WHEN 1 THEN upper(char(0)) END",
        "INSERT INTO t VALUES (char(0)) ON CONFLICT DO NOTHING RETURNING a",
        "UPDATE t SET a = (SELECT char(0) WHERE 1) RETURNING a",
        "UPDATE t SET a = a = 1, a = 'x' || char(0) WHERE (a) = 1 RETURNING a",
        "UPDATE t SET (a) = (char(0)) RETURNING a",
        "UPDATE t SET a = iif(a = 1, char(0), 2) || (a = 1) RETURNING a",
        "SELECT char(0) || CASE (1) = 1 WHEN 1 THEN 2 END",
        "SELECT '[1]' ->> 0 || char(0)",
        "SELECT max(char(0)), count(*) = 1",
    ],
)
def test_statement_that_yields_nul_is_found(sql: str):
    with closing(sqlite3.connect(":memory:")) as database:
        database.executescript("CREATE TABLE t (a); INSERT INTO t VALUES (1)")
        assert "\0" in database.execute(sql).fetchall()[0][0]

    assert nul_text.may_yield(tokens.split(sql))


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT a FROM t WHERE instr(a, char(0)) OR a < 'b' || char(0)",
        "UPDATE t SET a = replace(a, char(0), '')",
        "SELECT hex('a' || char(0)), CAST(char(0) || 'a' AS BLOB), trim(a, char(0)) FROM t",
        "SELECT char(10), char(100, 20), 'char(0)', CAST(x'1001' AS TEXT), x'00', CAST(x'00' AS INTEGER)",
        "CREATE TABLE t (a CHAR(0) CHECK (a != char(0)), x DEFAULT x'00')",
        "SELECT CAST(a AS CHAR(0)), x, char FROM t",
        "INSERT INTO t SELECT count(DISTINCT a || char(0) || b) FROM u",
        "UPDATE t SET a = b || char(0) || t.c = ?, b = upper(char(0)) NOT IN (1, 2)",
        "UPDATE t SET a = b = char(0), b = iif(b = f(c) || char(0), 1, 2), c = c != char(0)",
        "CREATE VIEW v AS SELECT a IN ('', char(0)), a IS NOT char(0) FROM t",
        "SELECT x",
        "SELECT char(",
    ],
)
def test_statement_that_only_looks_for_nul_is_accepted(sql: str):
    assert not nul_text.may_yield(tokens.split(sql))


@pytest.mark.parametrize(
    "value", ["char(0_0)", r"unistr('a\0000')", r"unistr('\\\u0000')", r"unistr('\+000000')", r"unistr('\U00000000')"]
)
def test_nul_in_the_syntax_of_a_newer_sqlite_is_found(value: str):
    assert nul_text.may_yield(tokens.split(f"SELECT {value}"))


@pytest.mark.parametrize("value", ["char(0_65)", r"unistr('\\0000')", r"unistr('\U00000041\+000041\u00e90000')"])
def test_other_escapes_are_accepted(value: str):
    assert not nul_text.may_yield(tokens.split(f"SELECT {value}"))
