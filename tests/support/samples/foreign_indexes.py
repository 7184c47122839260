"""Database files whose indexes were computed by a SQLite that rounds differently from any real one."""

import contextlib
import sqlite3
from pathlib import Path

# Each creates the table t, into which `write` inserts the values 1.1, 1.2 and 2.7.
SCHEMAS = {
    "expression": "CREATE TABLE t (a); CREATE INDEX nocase ON t (round(a))",
    "partial": "CREATE TABLE t (a); CREATE INDEX i ON t (a) WHERE round(a) = 1",
    "generated column": "CREATE TABLE t (a, b AS (round(a))); CREATE INDEX i ON t (b)",
    "constraint": "CREATE TABLE t (a PRIMARY KEY, b AS (round(a)), UNIQUE (a, b)) WITHOUT ROWID",
}


def write(path: Path, schema: str) -> Path:
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.create_function("round", 1, lambda number: number, deterministic=True)
        database.executescript(f"{schema}; INSERT INTO t (a) VALUES (1.1), (1.2), (2.7)")
    return path
