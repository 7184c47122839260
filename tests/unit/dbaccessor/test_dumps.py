"""The long literals of a dump become parameters, without changing what its statements store."""

import contextlib
import sqlite3

import pytest

from dbaccessor import errors
from dbaccessor.dbapi import dumps, pragmas
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import MAX_SQL_BYTES

LONG = "ab" * MAX_SQL_BYTES


@pytest.mark.parametrize(
    ("literal", "value"),
    [
        pytest.param(f"X'{LONG}'", bytes.fromhex(LONG), id="blob"),
        pytest.param(f"'it''s {LONG}'", f"it's {LONG}", id="text"),
        pytest.param(f"'{'é' * 600_000}'", "é" * 600_000, id="long only in bytes"),
        pytest.param(rf"replace('a\n{LONG}','\n',char(10))", f"a\n{LONG}", id="line break before SQLite 3.50"),
        pytest.param(rf"unistr('a\u000a{LONG}')", f"a\n{LONG}", id="line break from SQLite 3.50 on"),
    ],
)
def test_long_insert_stores_the_same_value_with_parameters(literal, value):
    table = "'" + "t" * 200 + "'"

    sql, values = dumps.bind_long_literals(f"INSERT INTO {table} VALUES(1,'short',{literal});")

    assert len(sql) < 1000
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.execute(f"CREATE TABLE {table} (a, b, c)")
        db.execute(sql, values)
        assert db.execute(f"SELECT * FROM {table}").fetchall() == [(1, "short", value)]


@pytest.mark.parametrize(
    "sql",
    [
        pytest.param(f"INSERT INTO t VALUES ('{LONG[:500]}')", id="short"),
        pytest.param(f"CREATE VIEW v AS VALUES ('{LONG}')", id="definition"),
        pytest.param(f"INSERT INTO t VALUES ('{LONG}', ?1)", id="parameter"),
        pytest.param(f"INSERT INTO t VALUES (x'{LONG}a')", id="odd blob"),
        pytest.param(f"INSERT INTO t VALUES (x'{LONG}  ab')", id="blob with spaces"),
    ],
)
def test_other_statements_stay_unchanged(sql):
    assert dumps.bind_long_literals(sql) == (sql, [])


@pytest.mark.parametrize("check", [dumps.bind_long_literals, pragmas.parse, tokens.split])
@pytest.mark.parametrize("row", ["(1)", "('a')", "(unistr('a'))"])
def test_statement_that_cannot_fit_is_refused_before_it_is_tokenized(monkeypatch, check, row):
    monkeypatch.delattr(tokens, "Token")

    with pytest.raises(errors.Refused, match="longer than 1000000 bytes"):
        check(f"/* import */ INSERT INTO t VALUES {row}" + f",{row}" * 300_000)
