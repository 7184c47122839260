"""Generates the SQL that recreates a database file on a running cluster, in small transactions.

Rowids, AUTOINCREMENT counters and the indexes of virtual tables are preserved. Triggers are created last, so that none
of them fires. The caller must disable foreign keys.
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive, row_batches
from dbaccessor.sql import internal_tables
from dbaccessor.sql.parameters import MAX_PARAMETERS
from dbaccessor.sql.tokens import quoted

# Each row may change one page per index. This limit keeps transactions short, so that other databases barely wait.
_MAX_ENTRIES: Final = 4000
# Indexes up to this size are built after loading the rows, which is much faster. That takes one transaction, and this
# is about half of the default limit for one.
_MAX_LATE_INDEX_BYTES: Final = 64 << 20
# The new database has its own incarnation and its own commit marks.
_NOT_COPIED: Final = (internal_tables.FENCE, internal_tables.MARKS)


@dataclass(frozen=True)
class Step:
    """One statement, for one transaction: either `sql`, or an encoded `request` that inserts `rows` rows."""

    sql: str = ""
    request: bytes = b""
    rows: int = 0
    table: str = ""


@dataclass(frozen=True)
class _Entry:
    """A row of `sqlite_schema`."""

    kind: str
    name: str
    table: str
    sql: str


class Dump:
    """A verified database file, which may be deleted once it is open. Use it from a single thread, and close it."""

    def __init__(self, file: Path) -> None:
        self._file_bytes = file.stat().st_size
        self._source = archive.open_database(file)
        query = "SELECT type, name, tbl_name, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY rowid"
        self._entries = [_Entry(*row) for row in self._source.execute(query)]
        (self.user_version,) = self._source.execute("PRAGMA user_version").fetchone()
        self._source.text_factory = bytearray

    def close(self) -> None:
        self._source.close()

    def count_rows(self) -> int:
        """Return roughly how many rows the steps insert."""
        count = 0
        for entry in self._entries:
            if entry.kind == "table" and _is_copied(entry) and not entry.sql.startswith("CREATE VIRTUAL"):
                with contextlib.suppress(sqlite3.Error):  # `steps` reports it.
                    count += self._source.execute(f"SELECT count(*) FROM {quoted(entry.name)}").fetchone()[0]
        return count

    def steps(self) -> Iterator[Step]:
        """Yield the steps that copy everything but `user_version`. Raises Refused if Python's SQLite cannot read it."""
        try:
            yield from self._steps()
        except sqlite3.Error as error:
            raise errors.Refused(f"the database to load cannot be read: {archive.explained(error)}") from error

    def _steps(self) -> Iterator[Step]:
        tables = [entry for entry in self._entries if entry.kind == "table" and _is_copied(entry)]
        virtual = [table for table in tables if table.sql.startswith("CREATE VIRTUAL")]
        # A virtual table creates its own shadow tables, whose names are prefixed with its name.
        prefixes = tuple(f"{table.name}_" for table in virtual)
        ordinary = [table for table in tables if table not in virtual]
        for table in ordinary:
            if not table.name.startswith(prefixes):
                yield from self._table_steps(table)
        # A full-text index may take its columns from a view.
        yield from (Step(entry.sql) for entry in self._entries if entry.kind == "view")
        yield from (Step(table.sql) for table in virtual)
        for table in ordinary:
            if table.name.startswith(prefixes):
                yield from self._table_steps(table)
        yield from (Step(entry.sql) for entry in self._entries if entry.kind == "trigger")
        yield from self._sqlite_table_steps()
        (application_id,) = self._source.execute("PRAGMA application_id").fetchone()
        yield Step(f"PRAGMA application_id = {application_id:d}")

    def _table_steps(self, table: _Entry) -> Iterator[Step]:
        indexes = [entry for entry in self._entries if entry.kind == "index" and entry.table == table.name]
        early = [index for index in indexes if self._index_bytes(index) > _MAX_LATE_INDEX_BYTES]
        yield Step(table.sql.replace("CREATE TABLE", "CREATE TABLE IF NOT EXISTS", 1), table=table.name)
        yield Step(f"DELETE FROM {quoted(table.name)}")
        yield from (Step(index.sql, table=table.name) for index in early)
        yield from self._row_steps(table.name, late_indexes=len(indexes) - len(early))
        yield from (Step(index.sql, table=table.name) for index in indexes if index not in early)

    def _sqlite_table_steps(self) -> Iterator[Step]:
        names = {entry.name for entry in self._entries}
        if "sqlite_sequence" in names and self._source.execute("SELECT 1 FROM sqlite_sequence").fetchone():
            yield Step("DELETE FROM sqlite_sequence")
            yield from self._row_steps("sqlite_sequence")
        if "sqlite_stat1" in names:
            yield Step("ANALYZE sqlite_schema")  # This only creates the table.
            yield from self._row_steps("sqlite_stat1")

    def _index_bytes(self, index: _Entry) -> int:
        if self._file_bytes > _MAX_LATE_INDEX_BYTES:
            with contextlib.suppress(sqlite3.OperationalError):  # Not every SQLite has dbstat.
                query = "SELECT total(pgsize) FROM dbstat WHERE aggregate = TRUE AND name = ?"
                return int(self._source.execute(query, (index.name,)).fetchone()[0])
        return self._file_bytes

    def _row_steps(self, table: str, late_indexes: int = 0) -> Iterator[Step]:
        columns = self._columns(table)
        max_rows = MAX_PARAMETERS // len(columns)
        (indexes,) = self._source.execute("SELECT count(*) FROM pragma_index_list(?)", (table,)).fetchone()
        if indexes > late_indexes:
            max_rows = max(1, min(max_rows, _MAX_ENTRIES // (indexes - late_indexes)))
        column_list = ", ".join(columns)
        rows = self._source.execute(f"SELECT {column_list} FROM {quoted(table)} NOT INDEXED")
        for request, count in row_batches.encode(quoted(table), column_list, rows, max_rows):
            yield Step(request=request, rows=count, table=table)

    def _columns(self, table: str) -> list[str]:
        """Return the columns to copy, as SQL: the rowid if the table has one, and all that are not generated."""
        table_info = self._source.execute("SELECT name, hidden FROM pragma_table_xinfo(?)", (table,)).fetchall()
        if not table_info:
            raise errors.Refused(
                f"the definition of {table} is too new for Python's SQLite {sqlite3.sqlite_version}: restore the whole"
                " backup instead"
            )
        columns = [quoted(name.decode()) for name, hidden in table_info if not hidden]
        names = {name.decode().lower() for name, _ in table_info}
        for rowid in ("rowid", "_rowid_", "oid"):
            if rowid not in names:
                with contextlib.suppress(sqlite3.OperationalError):  # The table is WITHOUT ROWID.
                    self._source.execute(f"SELECT {rowid} FROM {quoted(table)} LIMIT 0")
                    return [rowid, *columns]
        return columns


def _is_copied(table: _Entry) -> bool:
    return not table.name.startswith("sqlite_") and table.name.lower() not in _NOT_COPIED
