"""A write and its shape have the same description."""

import dataclasses

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.sql import shapes, statements, tokens, writes

HEADS = [
    "INSERT INTO ",
    "UPDATE ",
    "UPDATE OR IGNORE ",
    "DELETE FROM ",
    "REPLACE INTO main.",
    "INSERT INTO t VALUES (1,",
]
PIECES = [*"'\"`[](),.;?-=t1 ", "''", "'a'", '"t 1"', "--", "/*", "*/", " NULL", " VALUES ", " MATCH ", " RETURNING "]
PIECES += [" ROLLBACK ", "changes", "'date'", "'optimize'", "'pragma_stats'", " x'41'", ":a", "é"]


def test_writes_that_differ_only_in_literals_share_a_shape():
    values = ["1", "-2.5e+3", "NULL", "'it''s; -- \\'", "''", "X'00'"]

    assert {shapes.of(f'INSERT INTO "t1" VALUES({a},{b})') for a in values for b in values} == {
        "INSERT INTO \"t1\" VALUES('','')"
    }


def test_long_values_clause_keeps_two_rows():
    assert shapes.of(f"INSERT INTO t VALUES {', '.join(['(1,NULL)'] * 500)}") == "INSERT INTO t VALUES ('',''),('','')"


@pytest.mark.parametrize("value", ["\0", "\ud800", "é" * 600_000], ids=len)
def test_statement_that_cannot_be_sent_has_no_shape(value):
    assert shapes.of(f"INSERT INTO t VALUES ('{value}')") is None


@given(st.sampled_from(HEADS), st.lists(st.sampled_from(PIECES), max_size=8).map("".join))
def test_shape_hides_nothing_that_a_check_uses(head, rest):
    sql = head + rest
    if (shape := shapes.of(sql)) is None or (write := writes.ScriptReader(statements.read).read(sql)) is None:
        return

    statement = statements.read(sql)

    assert dataclasses.replace(statement, sql=shape) == statements.read(shape)
    assert write.template.form[1:] == writes.Template(statement).form[1:]
    assert tokens.target(sql, statement.verb) == tokens.target(shape, statement.verb)


@pytest.mark.parametrize("excess", [0, 1])
def test_search_with_too_many_negations_is_not_batched(excess):
    sql = f"DELETE FROM words WHERE words MATCH 'a{' NOT b' * (statements.MAX_NEGATIONS + excess)}'"

    assert (writes.ScriptReader(statements.read).read(sql) is None) == bool(excess)
