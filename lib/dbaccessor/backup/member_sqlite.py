"""Opens a database file with the SQLite and the SQL functions that members have, and finds what they would lack."""

from __future__ import annotations

import contextlib
import re
import sqlite3
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from dbaccessor.backup import archive
from dbaccessor.client.local_reads import engine_sqlite, library
from dbaccessor.client.local_reads.engine_sqlite import EngineSqlite
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.dqlite import native, udf_loader
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.sql.tokens import quoted

_MISSING: Final = re.compile(
    r"(?:no such|unknown|wrong number of arguments to) (function|collation|module|tokenizer)"
    r"(?: sequence)?:? (.+?)(?:\(\))?$"
)
_MEMORY: Final = ("memory", "to compile such large or deeply nested SQL")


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
    program can query those with its own functions. Nor do default values, because a program may never rely on them.
    Memory counts if the schema or a write needs more than a member allows. Raises sqlite3.Error.
    """
    missing: dict[tuple[str, str], str] = {}
    native.load()
    try:
        engine_sqlite.limit_thread_memory(size_limits.MIN_STATEMENTS_BYTES)
        _find_missing(_read_schema(path), missing)
    except MemoryError:
        missing.setdefault(_MEMORY, "the schema")
    finally:
        engine_sqlite.limit_thread_memory(0)
    return [f"the {kind} {name} (used by {table})" for (kind, name), table in missing.items()]


def _read_schema(path: Path) -> list[tuple[str, str, str, str]]:
    # Python's SQLite has no memory limit, so it only parses a schema that the engine's could hold.
    with contextlib.suppress(sqlite3.Error), connect(path) as database:
        database.query("PRAGMA writable_schema = ON")  # Continue after an entry that cannot be parsed.
        database.query("SELECT 1 FROM sqlite_schema WHERE 0")
    with contextlib.closing(archive.open_database(path)) as source:
        query = "SELECT type, name, tbl_name, sql FROM sqlite_schema WHERE sql IS NOT NULL"
        return source.execute(f"{query} ORDER BY type = 'trigger', rowid").fetchall()


def _find_missing(entries: list[tuple[str, str, str, str]], missing: dict[tuple[str, str], str]) -> None:
    tables = {name.lower() for kind, name, _, _ in entries if kind == "table"}
    triggers: dict[str, dict[str, str]] = defaultdict(dict)
    with connect(None) as database:
        for kind, name, table, sql in entries:
            if kind == "trigger" and table.lower() in tables:
                triggers[table][name] = sql
            else:
                _try(database, sql, table, missing)
        # SQLite only looks at triggers when it compiles a write. A table's triggers only exist while it is checked,
        # or a chain of triggers would be compiled again for each of its tables.
        for table in dict.fromkeys(table for kind, _, table, _ in entries if kind in ("table", "trigger")):
            for sql in triggers[table].values():
                _try(database, sql, table, missing)
            for sql in _writes(database, table):
                _try(database, f"EXPLAIN {sql}", table, missing)
            for name in triggers[table]:
                _try(database, f"DROP TRIGGER {quoted(name)}", table, missing)


def _writes(database: EngineSqlite, table: str) -> Iterator[str]:
    yield f"DELETE FROM {quoted(table)}"
    with contextlib.suppress(sqlite3.Error):
        # This omits generated columns.
        columns = [quoted(column[1]) for column in database.query(f"PRAGMA table_info({quoted(table)})")]
        yield f"INSERT INTO {quoted(table)} VALUES ({', '.join('NULL' for _ in columns)})"
        yield f"UPDATE {quoted(table)} SET {', '.join(f'{column} = NULL' for column in columns)}"


def _try(database: EngineSqlite, sql: str, table: str, missing: dict[tuple[str, str], str]) -> None:
    """Run `sql`, and add what it lacks to `missing`. Other errors are ignored, such as for an existing shadow table."""
    while True:  # Each round adds to `missing`.
        try:
            database.query(sql)
            return
        except MemoryError:
            missing[_MEMORY] = table
            raise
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
