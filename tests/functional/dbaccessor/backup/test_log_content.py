"""The databases read from a node's log match the node's own."""

from __future__ import annotations

import asyncio
import sqlite3
import struct
from contextlib import closing
from pathlib import Path

import pytest

from clusters.dqlite_nodes import Processes
from dbaccessor import errors
from dbaccessor.backup import archive, log_content
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.raft import disk_log, new_log
from dbaccessor.dqlite.workarounds import data_copy

MARK = 0x1234567


def seeded(path: Path) -> Path:
    with closing(sqlite3.connect(path)) as database:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("CREATE TABLE t (n INTEGER PRIMARY KEY, b BLOB)")
        database.executemany("INSERT INTO t (b) VALUES (?)", [(bytes(3000),)] * 200)
        database.commit()
    return path


async def run(connection: Connection, *statements: str) -> None:
    for sql in statements:
        await connection.ask(wire.Request(wire.RequestType.EXEC_SQL, (0, sql)), wire.Result, 5, changes=True)


def rows(path: Path) -> list[tuple[object, ...]]:
    with closing(archive.open_database(path)) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return database.execute("SELECT count(*), max(n) FROM t").fetchall()


def test_copied_log_has_every_database_as_of_the_mark(tmp_path: Path):
    """One database grows, one shrinks and one is new. The first two start out in the snapshot."""
    cluster = Processes(tmp_path, 1, guarded=False)
    cluster.directory(0).mkdir()
    begun = {name: seeded(tmp_path / name) for name in ("controller", "shrinks")}
    new_log.write(cluster.directory(0), cluster.ids[0], cluster.name(0), begun)
    copied, into = tmp_path / "copied", tmp_path / "into"
    for folder in (copied, into):
        folder.mkdir()

    async def play() -> None:
        await cluster.wait_for_leader()
        async with cluster.connect(0) as one, cluster.connect(0) as other, cluster.connect(0) as third:
            await other.open_database("shrinks")
            await run(other, "DELETE FROM t WHERE n > 10", "VACUUM")
            await third.open_database("new")
            await run(third, "CREATE TABLE t (n INTEGER)", "INSERT INTO t VALUES (7)")
            await one.open_database("controller")
            await run(one, "INSERT INTO t (b) VALUES (randomblob(90000))")
            await one.set_application_id(MARK)
            await run(third, "INSERT INTO t VALUES (8)")

    cluster.start(0)
    try:
        asyncio.run(play())
        data_copy.copy(cluster.directory(0), copied)
    finally:
        cluster.close()
    disk_log.cut(copied)

    content = log_content.write_marked(copied, into, MARK)

    found = {name: rows(path) for name, path in content.databases.items()}
    assert found == {"controller": [(201, 201)], "shrinks": [(10, 10)], "new": [(1, 7)]}
    assert content.databases["shrinks"].stat().st_size < 100_000
    with pytest.raises(errors.NotReady):
        log_content.write_marked(copied, into, MARK + 1)


def test_write_ahead_log_in_a_snapshot_of_libdqlite_1_18_1_is_merged(tmp_path: Path):
    with closing(sqlite3.connect(seeded(tmp_path / "source"), isolation_level=None)) as database:
        database.execute("INSERT INTO t (b) VALUES ('only in the log')")
        pages, log = ((tmp_path / name).read_bytes() for name in ("source", "source-wal"))
    header = struct.pack("<2Q8s2Q", 1, 1, b"main", len(pages), len(log))
    (tmp_path / "snapshot").write_bytes(header + pages + log)

    databases = log_content.write_snapshot(tmp_path / "snapshot", tmp_path)

    assert rows(databases["main"]) == [(201, 201)]
