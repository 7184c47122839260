"""Generates the SQL conditions with which a BEFORE trigger finds the rows that REPLACE would delete. No I/O."""

from __future__ import annotations

import itertools
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from dbaccessor.sql import tokens
from dbaccessor.sql.tokens import Token, quoted

COLUMNS: Final = """SELECT name, pk, hidden > 1, "notnull" AND dflt_value IS NOT NULL FROM pragma_table_xinfo(:table)"""
# Lists each unique index, with the position, column name and collation of each term. An expression has no name.
INDEXES: Final = (
    "SELECT i.origin = 'pk', s.rowid, s.sql, (SELECT json_group_array(json_array(seqno, name, coll))"
    " FROM pragma_index_xinfo(i.name) WHERE key) FROM pragma_index_list(:table) AS i"
    """ LEFT JOIN sqlite_schema AS s ON s.type = 'index' AND s.name = i.name WHERE i."unique" """
)
HAS_ROWID: Final = "SELECT NOT wr FROM pragma_table_list(:table) WHERE schema = 'main'"


@dataclass(frozen=True)
class Column:
    """A row of COLUMNS."""

    name: str
    key_position: int
    is_generated: bool
    defaults_on_null: bool


@dataclass(frozen=True)
class Index:
    """A unique index. `sql` is None if it belongs to a constraint, and `rowid` is that of its `sqlite_schema` row."""

    is_primary: bool
    rowid: int | None
    sql: str | None
    terms: Sequence[tuple[str | None, str]]

    @classmethod
    def parse(cls, row: Sequence[Any]) -> Index:
        """Convert a row of INDEXES."""
        is_primary, rowid, sql, terms = row
        return cls(is_primary, rowid, sql, [(name, collation) for _, name, collation in sorted(json.loads(terms))])


@dataclass(frozen=True)
class Table:
    """The parts of a table's definition that its triggers depend on."""

    name: str
    columns: Sequence[Column]
    indexes: Sequence[Index]
    has_rowid: bool

    @property
    def rowid_name(self) -> str | None:
        """A name for the rowid that no column hides."""
        names = {column.name.lower() for column in self.columns}
        return next((name for name in ("rowid", "_rowid_", "oid") if self.has_rowid and name not in names), None)

    @property
    def key(self) -> dict[str, str]:
        """The columns that identify a row, each with its collation. Empty if there are none."""
        collations = dict(term for index in self.indexes if index.is_primary for term in index.terms)
        columns = sorted((column.key_position, column.name) for column in self.columns if column.key_position)
        if not columns and self.rowid_name is not None:
            return {self.rowid_name: "BINARY"}
        return {name: collations.get(name, "BINARY") for _, name in columns}


def conditions(table: Table) -> Iterator[str]:
    """Yield a condition for each constraint under which `new` may replace a row with another key."""
    for index in table.indexes:
        if index.is_primary and (rowid := table.rowid_name):
            yield f"{rowid} = new.{rowid}"
        if not index.is_primary or any(collation.upper() != "BINARY" for _, collation in index.terms):
            yield " AND ".join(_terms(table, index))


def unknown_values(table: Table) -> str:
    """Return a condition that holds if REPLACE will substitute a default for a NULL, after the trigger has run."""
    names = [column.name for column in table.columns if column.defaults_on_null]
    indexed = {column.name for index in table.indexes for column in _sources(table, index)}
    return " OR ".join(f"new.{quoted(name)} IS NULL" for name in names if name in indexed)


def named_columns(table: Table) -> list[Column]:
    """Return the columns that the conditions may name."""
    words = {_unquote(token, index.sql) for index in table.indexes if index.sql for token in tokens.split(index.sql)}
    sources = {column for index in table.indexes for column in _sources(table, index)}
    return [column for column in table.columns if column in sources or column.name.upper() in words]


def _terms(table: Table, index: Index) -> Iterator[str]:
    expressions, predicate = _split(index.sql) if index.sql else ([], None)
    values = ", ".join(f"new.{quoted(column.name)} AS {quoted(column.name)}" for column in _sources(table, index))
    for number, (name, collation) in enumerate(index.terms):
        term = expressions[number] if name is None else quoted(name)
        yield f"({term}) = (SELECT {term} FROM (SELECT {values or 1})) COLLATE {quoted(collation)}"
    if predicate is not None:
        yield f"({predicate})"
    if index.sql:  # If the index is dropped, this avoids a table scan for each row.
        yield f"EXISTS (SELECT 1 FROM sqlite_schema WHERE rowid = {index.rowid} AND type = 'index')"


def _sources(table: Table, index: Index) -> Sequence[Column]:
    """Return the columns that the index's terms may read."""
    names = {name.upper() for name, _ in index.terms if name is not None}
    if index.sql and any(name is None for name, _ in index.terms):
        names |= {_unquote(token, index.sql) for token in tokens.split(index.sql)}
    columns = [column for column in table.columns if column.name.upper() in names]
    # Before an update, SQLite computes generated columns from only those columns that a trigger names.
    return table.columns if any(column.is_generated for column in columns) else columns


def _unquote(token: Token, sql: str) -> str:
    quote = sql[token.start]
    return (token.text.replace(quote * 2, quote) if token.kind == "quoted" else token.text).upper()


def _split(sql: str) -> tuple[list[str], str | None]:
    """Return the terms of a CREATE INDEX statement without ASC and DESC, and its WHERE condition."""
    sql_tokens = tokens.split(sql)
    opening = next(at for at, token in enumerate(sql_tokens) if token.depth)
    closing = next(at for at in range(opening, len(sql_tokens)) if not sql_tokens[at].depth)
    separator = ("other", ",", 1)
    commas = [at for at in range(opening, closing) if _describe(sql_tokens[at]) == separator]
    terms = []
    for before, after in itertools.pairwise([opening, *commas, closing]):
        last = after - 1 - sql_tokens[after - 1].is_word("ASC", "DESC")
        terms.append(sql[sql_tokens[before + 1].start : sql_tokens[last].end])
    predicate = sql_tokens[closing + 2 :]
    return terms, sql[predicate[0].start : predicate[-1].end] if predicate else None


def _describe(token: Token) -> tuple[str, str, int]:
    return token.kind, token.text, token.depth
