"""Converts a plain SQLite file to a backup, and a backup's database to a node's database or a plain file."""

from __future__ import annotations

import hashlib
import re
import secrets
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import msgspec

from dbaccessor import errors
from dbaccessor.backup import archive, member_sqlite, reindexing, source_file, sqlite_header
from dbaccessor.backup.archive import Entry, Manifest
from dbaccessor.backup.page_file import PageFile
from dbaccessor.client.aio.namespaces import CREATE_FENCE, FENCE
from dbaccessor.client.aio.schema import LEDGER_TABLES
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.sql import column_types, internal_tables, page_check
from dbaccessor.sql.tokens import quoted, split

_LARGE_BYTES = 16 << 20
_OFFLINE = "stop every member and add --put-aside, which replaces all databases"


def to_backup(source: Path, name: str, manifest: Manifest, folder: Path) -> Path:
    """Write a backup into `folder`, with `source` as the database `name`, and return it. Raises Refused or OSError."""
    copy = folder / "import.sqlite"
    backup = folder / "import.tar"
    with _refusing(source):
        source_file.copy(source, copy)
        _prepare(name, copy)
    size = copy.stat().st_size
    with copy.open("rb") as content, backup.open("wb") as out:
        entry = Entry(name=name, size=size, sha256=hashlib.file_digest(content, "sha256").hexdigest())
        content.seek(0)
        out.write(archive.header(name, size))
        shutil.copyfileobj(content, out)
        out.write(archive.padding(size) + archive.ending(msgspec.structs.replace(manifest, databases=(entry,))))
    copy.unlink()
    return backup


def to_loadable(source: Path, folder: Path) -> PageFile:
    """Write a verified copy of `source` into `folder`, and open it for `loading`. Raises Refused or OSError."""
    copy = folder / "import.sqlite"
    with _refusing(source):
        _refuse_oversized(source)
        source_file.copy(source, copy)
        _prepare(source.name, copy)
        return PageFile(copy)


@contextmanager
def _refusing(source: Path) -> Iterator[None]:
    try:
        yield
    except errors.LibraryTooOld:
        raise
    except (sqlite3.Error, UnicodeError, errors.Refused, archive.BadArchive) as error:
        raise errors.Refused(f"{source} cannot be imported: {archive.explained(error)}") from error


def _prepare(name: str, path: Path) -> None:
    """Turn the copy of an imported file into a node's database."""
    _refuse_missing_features(path)  # This comes first, because it limits the memory for parsing the schema.
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        _refuse_empty(database)
        # VACUUM could turn damage into a valid file that lacks rows.
        if damage := page_check.damage(lambda sql: (database.execute(sql).fetchone() or (None,))[0]):
            raise errors.Refused(f"it is damaged: {damage}")
    if not (_has_node_layout(path) and _is_large_and_dense(path)):
        _vacuum(name, path)
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.execute("PRAGMA synchronous = OFF")  # The file is temporary.
        _adapt(database)
    if failures := reindexing.for_import(path):
        raise errors.Refused(f"with the members' SQLite, {', and '.join(failures)}: correct the rows or the index")


def _has_node_layout(path: Path) -> bool:
    with closing(archive.open_database(path)) as database:
        layout = database.execute("SELECT * FROM pragma_page_size, pragma_auto_vacuum").fetchone()
    return bool(layout == (archive.PAGE_BYTES, 0))


def _refuse_missing_features(path: Path) -> None:
    if missing := member_sqlite.missing_features(path):
        raise errors.Refused(
            f"members do not have {', '.join(missing)}: remove these uses from the schema, in the program that created"
            " the file"
        )


def _refuse_oversized(path: Path) -> None:
    if (size := source_file.live_bytes(path)) > (limit := size_limits.MAX_DATABASE_BYTES):
        raise errors.Refused(f"it has {size >> 20} MiB, and the limit is {limit >> 20} MiB: VACUUM it, or {_OFFLINE}")


def _refuse_empty(database: sqlite3.Connection) -> None:
    if not database.execute("SELECT 1 FROM sqlite_schema").fetchone():
        raise errors.Refused("it has no tables: if it is a copy, also copy the original's -wal file")


def _adapt(database: sqlite3.Connection) -> None:
    """Add the internal tables that every database has."""
    for name, sql in database.execute(internal_tables.QUERY).fetchall():
        if name.lower() in internal_tables.RESERVED and not internal_tables.is_own(sql):
            raise internal_tables.taken(name)
    for create in (CREATE_FENCE, *(table.format("schema") for table in LEDGER_TABLES)):
        database.execute(create)
    database.execute(f"DELETE FROM {FENCE}")
    database.execute(f"INSERT INTO {FENCE} VALUES (?)", (secrets.token_hex(8),))


def compact(name: str, path: Path) -> Path:
    """Adapt an unpacked database for a node and, if possible, remove its free pages. Rowids are preserved."""
    with suppress(sqlite3.Error, UnicodeError, archive.BadArchive):  # For example, a collation is missing.
        if not _is_large_and_dense(path):
            _vacuum(name, path)
    sqlite_header.adapt(path)
    return path


def _is_large_and_dense(path: Path) -> bool:
    """Return whether a VACUUM would be slow and save less than 10%. Above the size limit, any saving is worthwhile."""
    if _LARGE_BYTES <= (size := path.stat().st_size) < size_limits.MAX_DATABASE_BYTES:
        # Not every SQLite has dbstat.
        with suppress(sqlite3.OperationalError), closing(archive.open_database(path)) as database:
            (used,) = database.execute("SELECT total(pgsize - unused) FROM dbstat WHERE aggregate = TRUE").fetchone()
            return bool(used > 0.9 * size)
    return False


def _vacuum(name: str, path: Path) -> None:
    """Replace the file with a verified copy that has no free pages and a node's page size. On error it is unchanged."""
    copy = path.with_suffix(".compact")
    try:
        # Do not open it read-only, because such a connection discards CHECK constraints. VACUUM then treats the copy's
        # table as a different one and inserts the rows one by one, which assigns new rowids and fails if the table has
        # a generated column.
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            _declare_missing_functions(database)
            database.execute(f"PRAGMA page_size = {archive.PAGE_BYTES}")
            database.execute("PRAGMA auto_vacuum = NONE")  # A node's database must never shrink (`sqlite_header`).
            database.execute("VACUUM INTO ?", (str(copy),))
        archive.check_database(name, copy)
        copy.replace(path)
    finally:
        copy.unlink(missing_ok=True)


def _declare_missing_functions(database: sqlite3.Connection) -> None:
    """Register stubs for application-defined functions in the schema, such as Django's. VACUUM never calls them."""

    def fail(*_: object) -> None:
        raise NotImplementedError

    schema = " ".join(sql for (sql,) in database.execute("SELECT sql FROM sqlite_schema") if sql)
    used = {name.lower() for name in re.findall(r"\b(\w{1,64})\s*\(", schema, re.ASCII)} | {"regexp"}
    for name in used - {name for (name,) in database.execute("SELECT lower(name) FROM pragma_function_list")}:
        database.create_function(name, -1, fail, deterministic=True)


def feature_warnings(name: str, path: Path) -> list[str]:
    """Return a warning if an unpacked database needs a function, collation or module that members lack."""
    # A failure to compute a warning must not stop a restore, whatever the schema contains.
    with suppress(sqlite3.Error, UnicodeError):
        if missing := member_sqlite.missing_features(path):
            remedy = "export the database, remove these uses from the schema, and import it again"
            return [f"{name}: members do not have {', '.join(missing)}, so statements may fail: {remedy}"]
    return []


def make_plain(path: Path) -> None:
    """Remove our internal tables and triggers from an unpacked database. Any schema patch history is kept."""
    with closing(archive.connect(path)) as database:
        database.execute("PRAGMA journal_mode = DELETE")
        tables = {name.lower(): internal_tables.is_own(sql) for name, sql in database.execute(internal_tables.QUERY)}
        if tables.get(internal_tables.WATCH_LOG, True):
            for name, sql in database.execute("SELECT name, sql FROM sqlite_schema WHERE type = 'trigger'").fetchall():
                if internal_tables.is_internal_trigger(sql):
                    database.execute(f"DROP TRIGGER {quoted(name)}")
        is_patched = tables.get("schema_patch") and database.execute("SELECT 1 FROM schema_patch").fetchall()
        for name, is_own in tables.items():
            if is_own and not (is_patched and name in ("schema_patch", "schema_needs")):
                database.execute(f"DROP TABLE {name}")
        with suppress(sqlite3.Error, errors.Refused):  # Closing rolls back, and the stored types are equivalent.
            _declare_original_types(database)


def _declare_original_types(database: sqlite3.Connection) -> None:
    """Change `DATETIME(0)` back to `DATETIME`. Commit only if SQLite then reads the same columns from the schema."""

    def columns(table: str) -> list[tuple[object, ...]]:
        rows = database.execute("SELECT type, * FROM pragma_table_xinfo(?)", (table,))
        return [(column_types.as_declared(row[0]), *row[1:3], *row[4:]) for row in rows]

    query = "SELECT rowid, name, sql FROM sqlite_schema WHERE type = 'table' AND rootpage AND instr(sql, '(0)')"
    # A table that Python's SQLite cannot parse has no columns, and is left unchanged.
    tables = [table for table in database.execute(query).fetchall() if columns(table[1])]
    before = [columns(name) for _, name, _ in tables]
    database.execute("BEGIN").execute("PRAGMA writable_schema = ON")
    for row, _, sql in tables:
        database.execute("UPDATE sqlite_schema SET sql = ? WHERE rowid = ?", (column_types.undo(sql, split(sql)), row))
    database.execute("PRAGMA writable_schema = RESET").execute("PRAGMA writable_schema = ON")
    if [columns(name) for _, name, _ in tables] == before:
        database.execute("COMMIT")
