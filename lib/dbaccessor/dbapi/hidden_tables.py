"""Hides our internal tables from a program's queries about the schema."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from dbaccessor.dbapi.rewriting import Edit, Rewrite
from dbaccessor.sql import internal_tables
from dbaccessor.sql.tokens import Token

# The tables that list our objects, each with the column that has their names.
_NAME_COLUMNS: Final = {
    "SQLITE_MASTER": "name",
    "SQLITE_SCHEMA": "name",
    "SQLITE_STAT1": "tbl",
    "PRAGMA_TABLE_LIST": "name",
}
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
        if not is_source(sql_tokens, first) or padded[last + 1].text in ("(", "."):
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


def is_source(sql_tokens: Sequence[Token], at: int) -> bool:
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
