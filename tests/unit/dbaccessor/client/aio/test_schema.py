"""The cost of emptying a database."""

from __future__ import annotations

import asyncio
import sqlite3
from pathlib import Path
from typing import Any, cast

from dbaccessor.client.aio import schema
from fakes.sqlite_database import SqliteDatabase


def test_emptying_a_large_database_changes_few_of_its_pages(tmp_path: Path):
    """Each changed page is in the Raft entry, and a large entry can cost the leader its leadership."""
    database = SqliteDatabase()
    database.sqlite = sqlite3.connect(tmp_path / "large", isolation_level=None)
    database.sqlite.execute("PRAGMA journal_mode = WAL")
    database.sqlite.execute("CREATE TABLE parent (n INTEGER PRIMARY KEY, pad BLOB)")
    database.sqlite.execute("CREATE TABLE child (n INTEGER PRIMARY KEY REFERENCES parent)")
    database.sqlite.execute("CREATE INDEX by_pad ON parent (pad)")
    with database.sqlite:
        database.sqlite.execute("BEGIN")
        database.sqlite.executemany("INSERT INTO parent VALUES (?, zeroblob(2000))", ((n,) for n in range(1000)))
        database.sqlite.executemany("INSERT INTO child VALUES (?)", ((n,) for n in range(1000)))
    database.sqlite.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    (pages,) = database.sqlite.execute("PRAGMA page_count").fetchone()

    asyncio.run(database.run(lambda tx: schema.empty(cast(Any, tx))))

    assert database.sqlite.execute("SELECT count(*) FROM sqlite_schema").fetchone() == (0,)
    changed = (tmp_path / "large-wal").stat().st_size // 4096
    assert (pages > 900, changed < 10) == (True, True), (pages, changed)
