"""Opens a database file with the SQLite and the SQL functions that members have, and finds what they would lack."""

from __future__ import annotations

import contextlib
import re
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor.backup import archive
from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.engine_sqlite import EngineSqlite
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.dqlite import native, udf_loader
from dbaccessor.sql.tokens import quoted

_MISSING: Final = re.compile(
    r"(?:no such|unknown|wrong number of arguments to) (function|collation|module|tokenizer)"
    r"(?: sequence)?:? (.+?)(?:\(\))?$"
)


@contextlib.contextmanager
def connect(path: Path | None) -> Iterator[EngineSqlite]:
    """Open a file that no other connection has open, or else an empty database. Raises LibraryTooOld, sqlite3.Error."""
    native.load()
    with contextlib.closing(library.connect(path.resolve().as_uri() if path else ":memory:", 0, Guard())) as database:
        udf_loader.define_all_on(database)
        yield database


def missing_features(path: Path) -> list[str]:
    """Describe each function, collation, module and tokenizer that the file's tables need and members lack.

    The schema is recreated in an empty database, so that SQLite itself names them. Views don't count, because a
    program can query those with its own functions. Raises sqlite3.Error.
    """
    with contextlib.closing(archive.open_database(path)) as source:
        query = "SELECT type, tbl_name, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY type = 'trigger', rowid"
        entries = source.execute(query).fetchall()
    missing: dict[tuple[str, str], str] = {}
    with connect(None) as database:
        for _, table, sql in entries:
            _try(database, sql, table, missing)
        # SQLite only looks at default values and triggers when it compiles a write.
        for table in dict.fromkeys(table for kind, table, _ in entries if kind in ("table", "trigger")):
            for sql in _writes(database, table):
                _try(database, f"EXPLAIN {sql}", table, missing)
    return [f"the {kind} {name} (used by {table})" for (kind, name), table in missing.items()]


def _writes(database: EngineSqlite, table: str) -> Iterator[str]:
    yield f"INSERT INTO {quoted(table)} DEFAULT VALUES"
    yield f"DELETE FROM {quoted(table)}"
    with contextlib.suppress(sqlite3.Error):
        columns = database.query(f"PRAGMA table_info({quoted(table)})")  # This omits generated columns.
        yield f"UPDATE {quoted(table)} SET {', '.join(f'{quoted(column[1])} = NULL' for column in columns)}"


def _try(database: EngineSqlite, sql: str, table: str, missing: dict[tuple[str, str], str]) -> None:
    """Run `sql`, and add what it lacks to `missing`. Other errors are ignored, such as for an existing shadow table."""
    while True:  # Each round adds to `missing`.
        try:
            database.query(sql)
            return
        except sqlite3.Error as error:
            match = _MISSING.search(str(error))
        if match is None or (feature := (match[1], match[2].lower())) in missing:
            return
        missing[feature] = table
        # SQLite only reports a statement's first problem, so define a stub to find the next.
        if match[1] == "function":
            database.create_function(match[2], -1, lambda *_: None, deterministic=True)
        elif match[1] == "collation":
            database.create_collation(match[2], lambda *_: 0)
