"""Turns a plain SQLite file into a backup with one database, and a backup's database into a plain SQLite file."""

from __future__ import annotations

import hashlib
import secrets
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec

from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.backup.archive import Entry, Manifest
from dbaccessor.database import watch
from dbaccessor.dqlite import statements
from dbaccessor.dqlite.tokens import quoted
from dbaccessor.schema import LEDGER_TABLES
from dbaccessor.schema.namespaces import CREATE_FENCE, FENCE, OWN_TABLES

_PAGE_BYTES = 4096  # libdqlite knows no other size.


def to_backup(source: Path, name: str, manifest: Manifest, folder: Path) -> Path:
    """Write a backup into `folder`, with `source` as the database `name`, and return it. Raises Refused or OSError."""
    copy, backup = folder / "import.sqlite", folder / "import.tar"
    try:
        # Not immutable, because the source's write-ahead log may have committed rows.
        with closing(sqlite3.connect(f"{source.resolve().as_uri()}?mode=ro", uri=True)) as database:
            archive.declare_missing_functions(database)
            database.execute(f"PRAGMA page_size = {_PAGE_BYTES}")
            database.execute("VACUUM INTO ?", (str(copy),))
        with closing(sqlite3.connect(copy, isolation_level=None)) as database:
            _adapt(database)
    except (sqlite3.Error, errors.Refused) as error:
        raise errors.Refused(f"{source} cannot be imported: {error}") from error
    size = copy.stat().st_size
    with copy.open("rb") as content, backup.open("wb") as out:
        entry = Entry(name=name, size=size, sha256=hashlib.file_digest(content, "sha256").hexdigest())
        content.seek(0)
        out.write(archive.header(name, size))
        shutil.copyfileobj(content, out)
        out.write(archive.padding(size) + archive.ending(msgspec.structs.replace(manifest, databases=(entry,))))
    copy.unlink()
    return backup


def _adapt(database: sqlite3.Connection) -> None:
    """Make the schema one that our client could have created, and add the tables that every database has."""
    for create in (CREATE_FENCE, *(table.format("schema") for table in LEDGER_TABLES)):
        database.execute(create)
    database.execute(f"DELETE FROM {FENCE}")
    database.execute(f"INSERT INTO {FENCE} VALUES (?)", (secrets.token_hex(8),))
    database.execute("PRAGMA writable_schema = ON")
    for row, sql in database.execute("SELECT rowid, sql FROM sqlite_schema WHERE sql IS NOT NULL").fetchall():
        if (safe := statements.read(sql).sql) != sql:
            database.execute("UPDATE sqlite_schema SET sql = ? WHERE rowid = ?", (safe, row))


def make_plain(path: Path) -> None:
    """Remove what only this package needs from an unpacked database. The record of schema patches stays, if used."""
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.execute("PRAGMA journal_mode = DELETE")
        names = database.execute("SELECT type, name FROM sqlite_schema").fetchall()
        patched = ("table", "schema_patch") in names and database.execute("SELECT 1 FROM schema_patch").fetchall()
        unused = {FENCE, watch.LOG} if patched else OWN_TABLES
        for kind, name in names:
            if name in unused or (kind == "trigger" and name.startswith(f"{watch.LOG}_")):
                database.execute(f"DROP {kind} IF EXISTS {quoted(name)}")
