"""Presents the schema as the program declared it: without our internal tables, and with the original column types."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterator, Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.dbapi.rewriting import Edit, Rewrite
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import column_types, internal_tables, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.tokens import Token

_MENTION: Final = re.compile("sqlite_(master|schema|stat1)|table_(list|x?info)", re.IGNORECASE)
# The tables that list our objects, each with the column that has their names.
_NAME_COLUMNS: Final = {
    "SQLITE_MASTER": "name",
    "SQLITE_SCHEMA": "name",
    "SQLITE_STAT1": "tbl",
    "PRAGMA_TABLE_LIST": "name",
}
_WITH_TYPES: Final = ("SQLITE_MASTER", "SQLITE_SCHEMA", "PRAGMA_TABLE_INFO", "PRAGMA_TABLE_XINFO")
_CLAUSES: Final = (
    *("SELECT", "FROM", "WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "SET", "VALUES", "RETURNING"),
    *("UNION", "INTERSECT", "EXCEPT"),
)
_ROWID_NAMES: Final = ("ROWID", "_ROWID_", "OID")
_JOIN_WORDS: Final = ("JOIN", "NATURAL", "LEFT", "RIGHT", "FULL", "INNER", "CROSS", "ON", "USING", "INDEXED", "NOT")


class HiddenTables(Rewrite):
    """Filters our internal tables out of each catalog table that a statement reads."""

    triggers = tuple(name.lower() for name in _NAME_COLUMNS)

    def edits(self, sql: str, found: Sequence[Token]) -> Iterator[Edit]:
        return _hide_internal_tables(sql, found)


def _hide_internal_tables(sql: str, sql_tokens: Sequence[Token]) -> Iterator[Edit]:
    needs_rowid = any(token.text.upper() in _ROWID_NAMES for token in sql_tokens)
    padded = [*sql_tokens, *[Token("end", "", 0, len(sql), len(sql))] * 4]
    for at, name in enumerate(sql_tokens):
        if (column := _NAME_COLUMNS.get(name.text.upper())) is None:
            continue
        first = at - 2 if (padded[at - 2].text.upper(), padded[at - 1].text) == ("MAIN", ".") else at
        last = at + 2 if (padded[at + 1].text, padded[at + 2].text) == ("(", ")") else at
        if not _is_source(sql_tokens, first) or padded[last + 1].text in ("(", "."):
            continue
        start = sql_tokens[first].start
        visible = f"FROM {sql[start : sql_tokens[last].end]} WHERE {column} NOT IN ({internal_tables.NAMES})"
        alias = _alias(padded[last + 1], padded[last + 2])
        if needs_rowid and sql_tokens[first - 1].is_word("FROM"):
            # A subquery has no rowid. This join keeps the table itself, and adds no column to it.
            end = (alias or sql_tokens[last]).end
            yield Edit(end, end, f" CROSS JOIN (SELECT DISTINCT {column} {visible}) USING ({column})")
        else:
            yield Edit(start, sql_tokens[last].end, f"(SELECT * {visible})" + ("" if alias else f" AS {name.text}"))


def shows_types(sql: str) -> bool:
    """Return whether the statement reads column types from the schema. A program's table may have a similar name."""
    sql_tokens = tokens.split(sql) if _MENTION.search(sql) else []
    if sql_tokens and sql_tokens[0].is_word("PRAGMA"):
        return True
    return any(
        token.text.upper() in _WITH_TYPES and _is_source(sql_tokens, _name_start(sql_tokens, at))
        for at, token in enumerate(sql_tokens)
    )


def with_declared_types(result: Result) -> Result:
    """Undo `column_types.rewrite` in the result of a query about the schema."""
    rows = tuple(tuple(map(_as_declared, row)) for row in result.returned.rows)
    return dataclasses.replace(result, returned=Rows(result.returned.columns, rows))


def _as_declared(value: object) -> object:
    if not isinstance(value, str) or "(0)" not in value:
        return value
    if not value.startswith("CREATE TABLE "):
        return column_types.as_declared(value)
    try:
        return column_types.undo(value, tokens.split(value))
    except errors.Refused:  # The query has truncated the definition, or concatenated several.
        return value


def _name_start(sql_tokens: Sequence[Token], at: int) -> int:
    """Return the index at which this name begins, including any schema prefix."""
    return at - 2 if at >= 2 and sql_tokens[at - 1].text == "." else at


def _is_source(sql_tokens: Sequence[Token], at: int) -> bool:
    """Return whether the name at this position is a table that a FROM clause reads."""
    if at < 2 or not (sql_tokens[at - 1].is_word("FROM", "JOIN") or sql_tokens[at - 1].text == ","):
        return False
    depth = sql_tokens[at].depth
    for earlier in reversed(range(at)):
        token = sql_tokens[earlier]
        if token.depth < depth:
            break
        if token.depth == depth and token.is_word(*_CLAUSES):
            return token.text == "FROM" and not sql_tokens[earlier - 1].is_word("DELETE", "DISTINCT")
    return False


def _alias(after: Token, next_after: Token) -> Token | None:
    if after.is_word("AS"):
        return next_after
    return after if after.kind in ("word", "quoted") and not after.is_word(*_CLAUSES, *_JOIN_WORDS) else None
