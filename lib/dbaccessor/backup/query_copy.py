"""Copies a database into a SQLite file with nothing but queries, for a client that may not read the members' files.

Raw pages would also reveal deleted rows. The copy keeps rowids, AUTOINCREMENT counters and the indexes of virtual
tables. Each batch of rows is read back and compared, so the copy is either exact or refused.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final, NamedTuple

from dbaccessor.backup import archive
from dbaccessor.client.local_reads.queries import decode_text
from dbaccessor.dqlite import udf_loader
from dbaccessor.sql.tokens import quoted, string_literal
from dbaccessor.sql.values import InvalidText

type Row = Sequence[Any]
# Runs a query with its parameters on one snapshot of the database. Text that isn't UTF-8 is an InvalidText.
type Source = Callable[[str, Row], Sequence[Row]]

_BATCH_BYTES: Final = 4 << 20
_FIRST_BATCH_ROWS: Final = 8
_MAX_BATCH_ROWS: Final = 10_000
_ROWID_NAMES: Final = ("rowid", "oid", "_rowid_")
_STORED: Final = 3  # The value of `hidden` in `table_xinfo` for a stored generated column.
_SCHEMA: Final = "SELECT type, name, tbl_name, rootpage, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY rowid"


class CannotCopy(Exception):
    """The copy would differ from the database."""


class _Entry(NamedTuple):
    """A row of `sqlite_schema`. Views, triggers and virtual tables have no root page."""

    kind: str
    name: str
    table: str
    root_page: int
    sql: str


def write(source: Source, file: Path, on_progress: Callable[[str], None], release_source: Callable[[], None]) -> None:
    """Create `file` as a copy of the database. Raises CannotCopy, sqlite3.Error, and the errors of `source`.

    `release_source` is called after the last query, before the indexes are built.
    """
    entries = [_Entry(*row) for row in source(_SCHEMA, ())]
    tables = [entry for entry in entries if entry.kind == "table" and entry.root_page]
    with closing(sqlite3.connect(file, isolation_level=None)) as target:
        _prepare(source, target)
        target.execute("BEGIN")
        for table in tables:
            if not table.name.startswith("sqlite_"):
                on_progress(f"copying the table {table.name}")
                target.execute(table.sql)
                _copy_rows(source, target, table.name)
        _copy_system_tables(source, target, {table.name for table in tables})
        release_source()
        on_progress("building the indexes")
        for entry in entries:
            if entry.kind == "index":
                target.execute(entry.sql)
        # A CREATE statement would need the virtual table's module, and would create its shadow tables again.
        target.execute("PRAGMA writable_schema = ON")
        pageless_entries = (entry for entry in entries if not entry.root_page)
        target.executemany("INSERT INTO sqlite_schema VALUES (?, ?, ?, ?, ?)", pageless_entries)
        target.execute("COMMIT")


def _prepare(source: Source, target: sqlite3.Connection) -> None:
    target.text_factory = decode_text
    udf_loader.define_all_on(target)
    query = "SELECT * FROM pragma_encoding, pragma_user_version, pragma_application_id"
    ((encoding, user_version, application_id),) = source(query, ())
    target.executescript(
        f"PRAGMA encoding = {string_literal(encoding)}; PRAGMA page_size = {archive.PAGE_BYTES};"
        " PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA foreign_keys = OFF;"
        f" PRAGMA ignore_check_constraints = ON; PRAGMA user_version = {user_version:d};"
        f" PRAGMA application_id = {application_id:d}"
    )


def _copy_system_tables(source: Source, target: sqlite3.Connection, names: set[str]) -> None:
    if "sqlite_stat1" in names:
        target.execute("ANALYZE sqlite_schema")  # This only creates the table.
    query = "SELECT name FROM sqlite_schema WHERE name IN ('sqlite_sequence', 'sqlite_stat1')"
    for (name,) in target.execute(query).fetchall():
        target.execute(f"DELETE FROM {name}")
        _copy_rows(source, target, name)


def _copy_rows(source: Source, target: sqlite3.Connection, table: str) -> None:
    layout = _Layout.of(target, table)
    key: Row = ()
    limit = _FIRST_BATCH_ROWS
    while rows := source(query := layout.select(key, limit), key):
        for row in rows:
            values = row[: len(layout.columns)]
            target.execute(layout.insert(values), values)
        if _with_types(target.execute(query, key)) != _with_types(rows):
            raise CannotCopy(f"SQLite {sqlite3.sqlite_version} would change values in the table {table}")
        key = layout.key_of(rows[-1])
        size = sum(len(value) for row in rows for value in row if isinstance(value, str | bytes))
        limit = max(1, min(4 * limit, _MAX_BATCH_ROWS, _BATCH_BYTES * len(rows) // (size + 1)))


class _Layout(NamedTuple):
    """The columns to copy from a table, and the (column, collation) pairs of its unique key. All are quoted.

    SQLite computes the `stored_columns` again, and another version may get other values. They are only compared.
    """

    table: str
    columns: list[str]
    stored_columns: list[str]
    key: list[tuple[str, str]]

    @classmethod
    def of(cls, database: sqlite3.Connection, table: str) -> _Layout:
        """Describe a table. Raises CannotCopy if SQL can't name its rowid."""
        table_info = database.execute("SELECT name, hidden FROM pragma_table_xinfo(?)", (table,)).fetchall()
        columns = [quoted(name) for name, is_generated in table_info if not is_generated]
        stored_columns = [quoted(name) for name, hidden in table_info if hidden == _STORED]
        # A table has an index of its own name only if it is WITHOUT ROWID.
        if key := database.execute("SELECT name, coll FROM pragma_index_xinfo(?) WHERE key", (table,)).fetchall():
            quoted_key = [(quoted(name), quoted(collation)) for name, collation in key]
            return cls(quoted(table), columns, stored_columns, quoted_key)
        names = {name.lower() for name, _ in table_info}
        if (rowid := next((name for name in _ROWID_NAMES if name not in names), None)) is None:
            raise CannotCopy(f"the columns of the table {table} hide its rowid")
        return cls(quoted(table), [rowid, *columns], stored_columns, [(rowid, "BINARY")])

    def select(self, after_key: Row, limit: int) -> str:
        """Return the query for the rows that follow a key, which is also its parameters. () is before all rows."""
        # The unary plus hides a column's declared type, so that no client converts its values.
        sql = f"SELECT {', '.join(f'+{column}' for column in self.columns + self.stored_columns)} FROM {self.table}"
        if after_key:
            pairs = zip(after_key, self.key, strict=True)
            bounds = ", ".join(f"{_placeholder(value)} COLLATE {collation}" for value, (_, collation) in pairs)
            sql += f" WHERE ({', '.join(column for column, _ in self.key)}) > ({bounds})"
        order = ", ".join(f"{column} COLLATE {collation}" for column, collation in self.key)
        return f"{sql} ORDER BY {order} LIMIT {limit}"

    def insert(self, row: Row) -> str:
        placeholders = ", ".join(map(_placeholder, row))
        return f"INSERT OR ABORT INTO {self.table} ({', '.join(self.columns)}) VALUES ({placeholders})"

    def key_of(self, row: Row) -> Row:
        return tuple(row[self.columns.index(column)] for column, _ in self.key)


def _placeholder(value: object) -> str:
    return "+CAST(? AS TEXT)" if isinstance(value, InvalidText) else "?"


def _with_types(rows: Iterable[Row]) -> list[tuple[type, object]]:
    """Return the values in a form in which 1 differs from 1.0, and a blob from invalid text."""
    return [(type(value), value) for row in rows for value in row]
