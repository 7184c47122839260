"""Finds the declared types of a query that calls a function in Python, for PARSE_DECLTYPES.

The leader tells the types, but it cannot compile such a query. The result of a call has no declared type, and neither
has NULL. So the leader gets the query with NULL in place of each call.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.dqlite.protocol.results import Result, TypedResult
from dbaccessor.sql import statements, tokens, wide_rows
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.tokens import Token
from dbaccessor.sql.values import Value

_TYPES: Final = dataclasses.replace(statements.read("SELECT ?, 1, 2"), sql=wide_rows.TYPES_QUERY)


def run_with_types(
    statement: Statement,
    names: Collection[str],
    run_here: Callable[[Statement], Result],
    run_on_leader: Callable[[Statement, tuple[Value, ...]], Result],
) -> TypedResult:
    """Run a query that uses the functions or collations with these names, and add the types to its result."""
    question = (_without(statement.sql, names),)
    before = run_on_leader(_TYPES, question).returned.one()
    rows = run_here(statements.read(statement.sql)).returned
    if run_on_leader(_TYPES, question).returned.one() != before:
        raise errors.NotReady("the schema has changed while the query began: repeat it")
    types = wide_rows.decode(before[0])
    if len(types) != len(rows.columns):
        raise NotSupportedError(
            "PARSE_DECLTYPES cannot find the types of this query, because of a function in Python: use PARSE_COLNAMES"
        )
    return TypedResult(None, 0, rows, types)


def _without(sql: str, names: Collection[str]) -> str:
    found = tokens.split(sql)
    edits = []
    at = 1
    while at < len(found):
        token = found[at]
        if token.kind in ("word", "quoted") and token.text.upper() in names:
            if found[at - 1].is_word("COLLATE"):
                edits.append(Edit(token.start, token.end, " BINARY "))
            elif _opens(found, at + 1) and not token.is_word("LIKE", "GLOB", "REGEXP", "MATCH"):
                at = _end_of_call(found, at)
                edits.append(Edit(token.start, found[at].end, " NULL "))
        at += 1
    return rewriting.apply(sql, edits)


def _end_of_call(found: Sequence[Token], name: int) -> int:
    """Return the position of a call's last token, which may belong to its FILTER or its OVER."""
    at = _closing(found, name + 1)
    if _opens(found, at + 2) and found[at + 1].is_word("FILTER"):
        at = _closing(found, at + 2)
    if at + 2 < len(found) and found[at + 1].is_word("OVER"):
        at = _closing(found, at + 2) if _opens(found, at + 2) else at + 2
    return at


def _opens(found: Sequence[Token], at: int) -> bool:
    return at < len(found) and found[at].depth > found[at - 1].depth


def _closing(found: Sequence[Token], opening: int) -> int:
    return next((at for at in range(opening, len(found)) if found[at].depth < found[opening].depth), len(found) - 1)
