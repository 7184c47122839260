"""Strips the values from an SQL statement before it is logged or recorded, because they may be secrets."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token
from dbaccessor.support.sanitize import plain

_UNPARSABLE: Final = "an unparsable statement"
_MAX_READ_CHARACTERS: Final = 2000
_MAX_SUMMARY_CHARACTERS: Final = 1000


def summarize(sql: str) -> str:
    """Like `without_values`, but short, printable, and fast however long the statement is."""
    if len(sql) <= _MAX_READ_CHARACTERS:
        return plain(without_values(sql), _MAX_SUMMARY_CHARACTERS)
    # The cut may fall inside quotes, which the right ending closes.
    beginnings = (without_values(sql[:_MAX_READ_CHARACTERS] + ending) for ending in ("", "'", '"', "`", "]"))
    beginning = next((text for text in beginnings if text != _UNPARSABLE), _UNPARSABLE)
    return plain(f"{beginning}…", _MAX_SUMMARY_CHARACTERS)


def without_values(sql: str) -> str:
    """Return the statement on one line, without comments, and with `?` for each literal."""
    try:
        sql_tokens = tokens.split(sql)
    except errors.Refused:
        return _UNPARSABLE
    parts: list[str] = []
    end = 0
    for position, token in enumerate(sql_tokens):
        parts.append(" " if parts and token.start > end else "")
        before = sql_tokens[max(0, position - 2) : position]
        is_hidden = _may_be_value(token, before) and not _is_qualified_name(sql, token, before)
        parts.append("?" if is_hidden else sql[token.start : token.end])
        end = token.end
    return " ".join("".join(parts).split())


def _is_qualified_name(sql: str, token: Token, before: Sequence[Token]) -> bool:
    """Return whether the token is one of the names in `"table"."column"`, which SQLite never treats as strings."""
    follows_dot = bool(before) and (before[-1].kind, before[-1].text) == ("other", ".")
    return sql[token.start] == '"' and (follows_dot or sql.startswith('."', token.end))


def _may_be_value(token: Token, before: Sequence[Token]) -> bool:
    words = ["", "", *(previous.text if previous.kind == "word" else "" for previous in before)]
    if token.kind == "quoted":
        # SQLite treats a quoted identifier as a string if no column has that name. Only a table name is certain not to
        # be a string.
        return words[-1] not in ("INTO", "UPDATE", "TABLE", "FROM", "JOIN") or words[-2] == "DISTINCT"
    if token.kind == "word":  # After DEFAULT and in RAISE, SQLite treats a bare word as a string.
        is_string = words[-1] == "DEFAULT" or (words[-2] in ("ABORT", "FAIL", "ROLLBACK") and before[-1].text == ",")
        return token.is_word("TRUE", "FALSE") or (is_string and not token.is_word("VALUES", "NULL"))
    return token.kind == "number"
