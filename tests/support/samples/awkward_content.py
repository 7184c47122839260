"""Valid databases that `PRAGMA quick_check` or VACUUM complains about, and ways to corrupt a database's pages."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

PAGE = 4096
_ROW = "INSERT INTO t (a) VALUES ('x')"


def _edited(old: str, new: str) -> str:
    return f"PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, '{old}', '{new}')"


# Each creates a table t with one row. Only `write` defines the function and the collation named `own`.
SOUND = {
    "false check": f"CREATE TABLE t (a CHECK (a > 'y')); PRAGMA ignore_check_constraints = ON; {_ROW}",
    "failing column": f"CREATE TABLE t (a); {_ROW}; ALTER TABLE t ADD COLUMN b TEXT AS (json_extract(a, '$.b'))",
    "null": f"CREATE TABLE t (a, b ); {_ROW}; {_edited('b )', 'b NOT NULL)')}",
    "numeric default": f"CREATE TABLE t (a); {_ROW}; ALTER TABLE t ADD COLUMN b TEXT DEFAULT true",
    "strict type": f"CREATE TABLE t (a TEXT, b ANY) STRICT; INSERT INTO t VALUES ('x', 'y'); {_edited('ANY', 'INT')}",
    "function in a check": f"CREATE TABLE t (a CHECK (own(a) = a)); {_ROW}",
    "function in a column": f"CREATE TABLE t (a, b NOT NULL AS (own(a))); {_ROW}",
    "function in indexes": f"CREATE TABLE t (a); CREATE INDEX i ON t (own(a)) WHERE own(a) > ''; {_ROW}",
    "changed index": f"CREATE TABLE t (a); CREATE INDEX i ON t (a || 1) WHERE a > 'b'; {_ROW}; {_edited('>', '<')}",
    "collation in an index": f"CREATE TABLE t (a COLLATE own UNIQUE); {_ROW}",
    "collation in a key": f"CREATE TABLE t (a); {_ROW}; CREATE TABLE k (a COLLATE own PRIMARY KEY) WITHOUT ROWID",
    "module": f"CREATE TABLE t (a); {_ROW}; CREATE VIRTUAL TABLE v USING fts5 (a); {_edited('fts5', 'own')}",
    "stale text index": f"CREATE TABLE t (a); {_ROW}; CREATE VIRTUAL TABLE v USING fts5 (a); DELETE FROM v_data",
    "check that cannot be compiled": f"CREATE TABLE t (a); {_ROW}; CREATE TABLE u (a CHECK (a < 0x1ffffffffffffffff))",
    "broken view": f"CREATE TABLE t (a); {_ROW}; CREATE VIEW v AS SELECT * FROM gone",
    "widest table": f"CREATE TABLE t (a, {', '.join(f'c{n}' for n in range(1999))}, CHECK (a IN ('x', 1, 2))); {_ROW}",
}

# Page 2 is the root of t, 3 of its index, 4 of k, 5 of `long`, 6 and 7 continue its row, and 8 is free.
_PAGES = (
    f"CREATE TABLE t (a CHECK (own(a) = a), b, c); CREATE INDEX i ON t (own(a)); {_ROW};"
    "CREATE TABLE k (a COLLATE own PRIMARY KEY) WITHOUT ROWID; INSERT INTO k VALUES ('x');"
    "CREATE TABLE long (a); INSERT INTO long VALUES (zeroblob(9000)); CREATE TABLE gone (a); DROP TABLE gone"
)
# An offset in that database, and the bytes to put there.
DAMAGES = {
    "header": (0, b"no"),
    "schema's page": (107, b"\x09"),
    "table's cells": (PAGE + 3, b"\xff\xff"),
    "row's header": (2 * PAGE - 2, b"\x7f"),
    "index": (2 * PAGE, bytes(PAGE)),
    "table without rowid": (3 * PAGE + 8, b"\x00\x01"),
    "page used twice": (5 * PAGE, b"\0\0\0\2"),
    "free list": (7 * PAGE + 4, b"\0\0\0\1\0\0\0\3"),
    "lost page": (32, bytes(8)),
}


def write(path: Path, script: str) -> Path:
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.create_function("own", 1, lambda value: value, deterministic=True)
        database.create_collation("own", lambda a, b: (a < b) - (a > b))
        database.executescript(f"PRAGMA synchronous = OFF; PRAGMA journal_mode = WAL; {script}")
    return path


def write_damaged(path: Path, damage: str | None) -> Path:
    """Write a database that also needs a missing function and collation, with one of DAMAGES or with none."""
    offset, data = DAMAGES[damage] if damage else (0, b"")
    with write(path, _PAGES).open("r+b") as file:
        file.seek(offset)
        file.write(data)
    return path
