"""Strips the values from an SQL statement before it is recorded in the history, because they may be secrets."""

from __future__ import annotations

from collections.abc import Sequence

from dbaccessor import errors
from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token


def without_values(sql: str) -> str:
    """Return the statement on one line, without comments, and with `?` for each literal."""
    try:
        sql_tokens = tokens.split(sql)
    except errors.Refused:
        return "an unparsable statement"
    parts: list[str] = []
    end = 0
    for position, token in enumerate(sql_tokens):
        parts.append(" " if parts and token.start > end else "")
        parts.append(
            "?" if _may_be_value(token, sql_tokens[max(0, position - 2) : position]) else sql[token.start : token.end]
        )
        end = token.end
    return " ".join("".join(parts).split())


def _may_be_value(token: Token, before: Sequence[Token]) -> bool:
    words = ["", "", *(previous.text if previous.kind == "word" else "" for previous in before)]
    if token.kind == "quoted":
        # SQLite treats a quoted identifier as a string if no column has that name. Only a table name is certain not to
        # be a string.
        return words[-1] not in ("INTO", "UPDATE", "TABLE", "FROM") or words[-2] == "DISTINCT"
    if token.kind == "word":  # After DEFAULT and in RAISE, SQLite treats a bare word as a string.
        is_string = words[-1] == "DEFAULT" or (words[-2] in ("ABORT", "FAIL", "ROLLBACK") and before[-1].text == ",")
        return token.is_word("TRUE", "FALSE") or (is_string and not token.is_word("VALUES", "NULL"))
    return token.kind == "number"
