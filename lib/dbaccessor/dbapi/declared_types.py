"""Lets the leader tell the declared types of a query that calls a function in Python, for PARSE_DECLTYPES.

A program without the engine needs this. The leader cannot compile such a query. But the result of a call has no
declared type, and neither has NULL. So the leader gets the query with NULL in place of each call.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.rewriting import Edit
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token


def without_python(sql: str, names: Collection[str]) -> str:
    """Return the query without the functions and collations that have these names."""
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
