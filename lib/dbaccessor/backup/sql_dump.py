"""Generates the SQL that recreates a database from a backup on a running cluster, in small transactions.

Rowids, AUTOINCREMENT counters and the indexes of virtual tables are preserved. Triggers are created last, so that none
of them fires. The caller must disable foreign keys.
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.backup.archive import BadArchive, Manifest
from dbaccessor.sql import internal_tables
from dbaccessor.sql.parameters import MAX_PARAMETERS
from dbaccessor.sql.tokens import quoted
from dbaccessor.sql.values import Value

# Each row may change one page per index. These limits keep transactions short, so that other databases barely wait.
_MAX_ENTRIES: Final = 4000
_MAX_BYTES: Final = 1 << 20
# Indexes up to this size are built after loading the rows, which is faster. A larger one would make the transaction too
# large.
_MAX_LATE_INDEX_BYTES: Final = 16 << 20
# The new database has its own incarnation and its own commit marks.
_NOT_COPIED: Final = (internal_tables.FENCE, internal_tables.MARKS)


@dataclass(frozen=True)
class Step:
    """One statement, for one transaction. It inserts `rows` rows with `values`, or has no parameters."""

    sql: str
    values: tuple[Value, ...] = ()
    rows: int = 0


@dataclass(frozen=True)
class _Entry:
    """A row of `sqlite_schema`."""

    kind: str
    name: str
    table: str
    sql: str


class _RawText(bytes):
    """A text value that the protocol cannot carry, because it contains a NUL or is not valid UTF-8."""


class Dump:
    """One verified database from a backup. Use it from a single thread, and close it. Raises BadArchive and OSError."""

    def __init__(self, file: Path, name: str) -> None:
        # Delete the directory while the file is open, so that nothing is left behind if the process is killed later.
        with archive.scratch_folder() as folder:
            manifest, files = archive.unpack(file, Path(folder), only=name, skims=True)
            if name not in files:
                raise BadArchive(f"{file} has no database {name}; it contains {', '.join(files)}")
            self._file_bytes = files[name].stat().st_size
            if not self._file_bytes:
                raise BadArchive(f"the database {name} is empty in {file}: choose another backup")
            archive.check_database(name, files[name])
            self._source = archive.open_database(files[name])
            query = "SELECT type, name, tbl_name, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY rowid"
            self._entries = [_Entry(*row) for row in self._source.execute(query)]
        self._source.text_factory = _decode
        self.manifest: Manifest = manifest
        (self.user_version,) = self._source.execute("PRAGMA user_version").fetchone()

    def close(self) -> None:
        self._source.close()

    def steps(self) -> Iterator[Step]:
        """Yield the steps that copy everything but `user_version`. Raises Refused if Python's SQLite cannot read it."""
        try:
            yield from self._steps()
        except sqlite3.Error as error:
            raise errors.Refused(f"the backup's database cannot be read: {archive.explained(error)}") from error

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
        yield Step(table.sql.replace("CREATE TABLE", "CREATE TABLE IF NOT EXISTS", 1))
        yield Step(f"DELETE FROM {quoted(table.name)}")
        yield from (Step(index.sql) for index in early)
        yield from self._row_steps(table.name)
        yield from (Step(index.sql) for index in indexes if index not in early)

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

    def _row_steps(self, table: str) -> Iterator[Step]:
        columns = self._columns(table)
        (indexes,) = self._source.execute("SELECT count(*) FROM pragma_index_list(?)", (table,)).fetchone()
        max_rows = max(1, min(_MAX_ENTRIES // (1 + indexes), MAX_PARAMETERS // len(columns)))
        column_list = ", ".join(columns)
        head = f"INSERT INTO {quoted(table)} ({column_list}) VALUES "
        rows: list[Sequence[Value]] = []
        size = 0
        for row in self._source.execute(f"SELECT {column_list} FROM {quoted(table)} NOT INDEXED"):
            row_size = sum(len(value) for value in row if isinstance(value, str | bytes))
            if rows and (len(rows) == max_rows or size + row_size > _MAX_BYTES):
                yield _build_insert(head, rows)
                rows = []
                size = 0
            rows.append(row)
            size += row_size
        if rows:
            yield _build_insert(head, rows)

    def _columns(self, table: str) -> list[str]:
        """Return the columns to copy, as SQL: the rowid if the table has one, and all that are not generated."""
        table_info = self._source.execute("SELECT name, hidden FROM pragma_table_xinfo(?)", (table,)).fetchall()
        if not table_info:
            raise errors.Refused(
                f"the definition of {table} is too new for Python's SQLite {sqlite3.sqlite_version}: restore the whole"
                " backup instead"
            )
        columns = [quoted(name) for name, hidden in table_info if not hidden]
        names = {name.lower() for name, _ in table_info}
        for rowid in ("rowid", "_rowid_", "oid"):
            if rowid not in names:
                with contextlib.suppress(sqlite3.OperationalError):  # The table is WITHOUT ROWID.
                    self._source.execute(f"SELECT {rowid} FROM {quoted(table)} LIMIT 0")
                    return [rowid, *columns]
        return columns


def _is_copied(table: _Entry) -> bool:
    return not table.name.startswith("sqlite_") and table.name.lower() not in _NOT_COPIED


def _decode(data: bytes) -> str | _RawText:
    try:
        return _RawText(data) if b"\0" in data else data.decode()
    except UnicodeDecodeError:
        return _RawText(data)


def _build_insert(head: str, rows: Sequence[Sequence[Value]]) -> Step:
    placeholders = (",".join("CAST(? AS TEXT)" if type(value) is _RawText else "?" for value in row) for row in rows)
    values = tuple(bytes(value) if type(value) is _RawText else value for row in rows for value in row)
    return Step(head + ",".join(f"({row})" for row in placeholders), values, len(rows))
