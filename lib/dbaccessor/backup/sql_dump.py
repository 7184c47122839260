"""Generates the SQL that recreates a database file on a running cluster, in small transactions.

Rowids, AUTOINCREMENT counters and the indexes of virtual tables are preserved. Triggers are created last, so that none
of them fires. After every step, `dbaccessor.client.aio.schema.empty` can still drop everything. The caller must disable
foreign keys.
"""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive, changed_values, member_sqlite, row_batches
from dbaccessor.sql import internal_tables, shadow_tables
from dbaccessor.sql.parameters import MAX_PARAMETERS
from dbaccessor.sql.tokens import quoted

# Each row may change one page per index. This limit keeps transactions short, so that other databases barely wait.
_MAX_ENTRIES: Final = 4000
# Indexes up to this size are built after loading the rows, which is much faster. That takes one transaction, and this
# is about half of the default limit for one.
_MAX_LATE_INDEX_BYTES: Final = 64 << 20
# The new database has its own incarnation and its own commit marks.
_NOT_COPIED: Final = (internal_tables.FENCE, internal_tables.MARKS)
# Only SQLite can create `sqlite_sequence`, and that table outlives the last one with AUTOINCREMENT.
_CREATE_SEQUENCES: Final = (
    "CREATE TABLE schema_loading (id INTEGER PRIMARY KEY AUTOINCREMENT)",
    "DROP TABLE schema_loading",
)


@dataclass(frozen=True)
class Step:
    """One transaction: the `statements`, followed by an encoded `request` that inserts `rows` rows, if there is one."""

    statements: tuple[str, ...] = ()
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
    """A verified database file, which may be deleted once it is open. Use it from a single thread, and close it.

    Raises Refused if the file cannot be copied exactly.
    """

    def __init__(self, file: Path) -> None:
        _check(file)
        self._file_bytes = file.stat().st_size
        self._source = archive.open_database(file)
        query = "SELECT type, name, tbl_name, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY rowid"
        self._entries = [_Entry(*row) for row in self._source.execute(query)]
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
        """Yield the steps that copy everything. Raises Refused if Python's SQLite cannot read the file."""
        with _reading():
            yield from self._steps()

    def _steps(self) -> Iterator[Step]:
        names = {entry.name for entry in self._entries}
        tables = [entry for entry in self._entries if entry.kind == "table" and _is_copied(entry)]
        virtual = [table for table in tables if table.sql.startswith("CREATE VIRTUAL")]
        shadow_names = {name.lower() for table in virtual for name in shadow_tables.names(table.name, table.sql)}
        shadows = [table for table in tables if table.name.lower() in shadow_names and table not in virtual]
        if "sqlite_sequence" in names:
            yield Step(_CREATE_SEQUENCES)
        for table in tables:
            if table not in virtual and table not in shadows:
                yield from self._table_steps(table)
        # A full-text index may take its columns from a table or a view.
        yield from (Step((entry.sql,)) for entry in self._entries if entry.kind == "view")
        yield from (Step((table.sql,)) for table in virtual)
        for table in shadows:
            yield from self._table_steps(table)
        yield from (Step((entry.sql,)) for entry in self._entries if entry.kind == "trigger")
        if "sqlite_sequence" in names:
            yield from self._row_steps("sqlite_sequence")
        if "sqlite_stat1" in names:
            yield Step(("ANALYZE sqlite_schema",))  # This only creates the table.
            yield from self._row_steps("sqlite_stat1")
        header = self._source.execute("SELECT * FROM pragma_user_version, pragma_application_id").fetchone()
        yield Step((f"PRAGMA user_version = {header[0]:d}", f"PRAGMA application_id = {header[1]:d}"))

    def _table_steps(self, table: _Entry) -> Iterator[Step]:
        # SQLite matches an index to its table regardless of ASCII case.
        name = table.name.encode().lower()
        indexes = [entry for entry in self._entries if entry.kind == "index" and entry.table.encode().lower() == name]
        early = [index for index in indexes if self._index_bytes(index) > _MAX_LATE_INDEX_BYTES]
        yield Step((table.sql.replace("CREATE TABLE", "CREATE TABLE IF NOT EXISTS", 1),), table=table.name)
        yield from (Step((index.sql,), table=table.name) for index in early)
        yield from self._row_steps(table.name, late_indexes=len(indexes) - len(early))
        yield from (Step((index.sql,), table=table.name) for index in indexes if index not in early)

    def _index_bytes(self, index: _Entry) -> int:
        if self._file_bytes > _MAX_LATE_INDEX_BYTES:
            with contextlib.suppress(sqlite3.OperationalError):  # Not every SQLite has dbstat.
                query = "SELECT total(pgsize) FROM dbstat WHERE aggregate = TRUE AND name = ?"
                return int(self._source.execute(query, (index.name,)).fetchone()[0])
        return self._file_bytes

    def _row_steps(self, table: str, late_indexes: int = 0) -> Iterator[Step]:
        """Yield the steps that replace the table's rows."""
        columns = self._columns(table)
        max_rows = MAX_PARAMETERS // len(columns)
        (indexes,) = self._source.execute("SELECT count(*) FROM pragma_index_list(?)", (table,)).fetchone()
        if indexes > late_indexes:
            max_rows = max(1, min(max_rows, _MAX_ENTRIES // (indexes - late_indexes)))
        column_list = ", ".join(columns)
        rows = self._source.execute(f"SELECT {column_list} FROM {quoted(table)} NOT INDEXED")
        batches = row_batches.encode(quoted(table), column_list, rows, max_rows)
        # A virtual table cannot be opened, or even dropped, without the first rows of its shadow tables.
        yield Step((f"DELETE FROM {quoted(table)}",), *next(batches, (b"", 0)), table=table)
        for request, count in batches:
            yield Step(request=request, rows=count, table=table)

    def _columns(self, table: str) -> list[str]:
        """Return the columns to copy, as SQL: all that are not generated, and the rowid unless one of them is it."""
        table_info = self._source.execute("SELECT name, hidden FROM pragma_table_xinfo(?)", (table,)).fetchall()
        if not table_info:
            raise errors.Refused(
                f"the definition of {table} is too new for Python's SQLite {sqlite3.sqlite_version}: restore the whole"
                " backup instead"
            )
        columns = [quoted(name.decode()) for name, hidden in table_info if not hidden]
        # Only a primary key that is the rowid has no index.
        has_key = self._source.execute("SELECT 1 FROM pragma_table_info(?) WHERE pk", (table,)).fetchall()
        key_index = self._source.execute("SELECT 1 FROM pragma_index_list(?) WHERE origin = 'pk'", (table,)).fetchall()
        if has_key and not key_index:
            return columns
        names = {name.decode().lower() for name, _ in table_info}
        for rowid in ("rowid", "_rowid_", "oid"):
            if rowid not in names:
                with contextlib.suppress(sqlite3.OperationalError):  # The table is WITHOUT ROWID.
                    self._source.execute(f"SELECT {rowid} FROM {quoted(table)} LIMIT 0")
                    return [rowid, *columns]
        return columns


def _check(file: Path) -> None:
    with _reading(), member_sqlite.connect(file) as database:
        # A copy of a virtual table that cannot be opened could never be dropped.
        for (table,) in database.query("SELECT name FROM sqlite_schema WHERE type = 'table' AND NOT rootpage"):
            database.query(f"PRAGMA table_info({quoted(table)})")
        if change := changed_values.find(database):
            raise errors.Refused(
                f"a running cluster cannot load an exact copy, because {change}: correct those values, or stop every"
                " member and replace all data, with `dbaccessor import --put-aside` or by restoring the whole backup"
            )


@contextlib.contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as error:
        raise errors.Refused(f"the database to load cannot be read: {archive.explained(error)}") from error


def _is_copied(table: _Entry) -> bool:
    return not table.name.startswith("sqlite_") and table.name.lower() not in _NOT_COPIED
