"""Lets the leader report the declared types of a query that calls a Python function, for PARSE_DECLTYPES.

This is needed by programs that do not have the engine. The leader cannot compile such a query, but neither a function
result nor NULL has a declared type, so the leader gets the query with NULL in place of each call.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token


def without_python(sql: str, names: Collection[str]) -> str:
    """Return the query without the functions and collations that have these names."""
    sql_tokens = tokens.split(sql)
    edits = []
    index = 1
    while index < len(sql_tokens):
        token = sql_tokens[index]
        if token.kind in ("word", "quoted") and token.text.upper() in names:
            if sql_tokens[index - 1].is_word("COLLATE"):
                edits.append(Edit(token.start, token.end, " BINARY "))
            elif _is_opening(sql_tokens, index + 1) and not token.is_word("LIKE", "GLOB", "REGEXP", "MATCH"):
                index = _end_of_call(sql_tokens, index)
                edits.append(Edit(token.start, sql_tokens[index].end, " NULL "))
        index += 1
    return rewriting.apply(sql, edits)


def _end_of_call(sql_tokens: Sequence[Token], name_index: int) -> int:
    """Return the index of a call's last token, which may belong to its FILTER or OVER clause."""
    index = _find_closing(sql_tokens, name_index + 1)
    if _is_opening(sql_tokens, index + 2) and sql_tokens[index + 1].is_word("FILTER"):
        index = _find_closing(sql_tokens, index + 2)
    if index + 2 < len(sql_tokens) and sql_tokens[index + 1].is_word("OVER"):
        index = _find_closing(sql_tokens, index + 2) if _is_opening(sql_tokens, index + 2) else index + 2
    return index


def _is_opening(sql_tokens: Sequence[Token], index: int) -> bool:
    return index < len(sql_tokens) and sql_tokens[index].depth > sql_tokens[index - 1].depth


def _find_closing(sql_tokens: Sequence[Token], opening: int) -> int:
    return next(
        (index for index in range(opening, len(sql_tokens)) if sql_tokens[index].depth < sql_tokens[opening].depth),
        len(sql_tokens) - 1,
    )
