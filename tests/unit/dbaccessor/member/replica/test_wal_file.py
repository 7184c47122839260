"""Pages that are committed directly read the same as pages that SQLite has written."""

from __future__ import annotations

import contextlib
import os
import shutil
import sqlite3
from pathlib import Path
from types import SimpleNamespace

import pytest

from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.queries import LocalQuery
from dbaccessor.client.local_reads.replica_connection import ReplicaConnection
from dbaccessor.member.replica import wal_file, wal_index
from dbaccessor.member.replica.wal_file import PAGE_BYTES, WalFile
from dbaccessor.sql import statements

_STATE = "SELECT count(*), total(length(a)) FROM t"


class Source:
    """A database whose changed pages go to `replica` after each script."""

    def __init__(self, folder: Path) -> None:
        self.db = sqlite3.connect(folder / "source", isolation_level=None)
        self.path = folder / "replica"
        self._source, self._pages = folder / "source", {}
        wal_file.create(self.path, self._run("PRAGMA journal_mode = WAL; PRAGMA synchronous = 0; CREATE TABLE t (a)"))
        self.replica = WalFile(self.path)

    def write(self, script: str) -> None:
        self.replica.commit(self._run(script))

    @property
    def first_page(self) -> bytes:
        return self._pages[1]

    def reader(self, path: Path | None = None) -> contextlib.closing[sqlite3.Connection]:
        return contextlib.closing(sqlite3.connect(f"file:{path or self.path}?mode=ro", uri=True))

    def is_shown_by(self, db: sqlite3.Connection) -> bool:
        is_sound = db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return is_sound and db.execute(_STATE).fetchall() == self.db.execute(_STATE).fetchall()

    def _run(self, script: str) -> dict[int, bytes]:
        self.db.executescript(f"{script}; PRAGMA wal_checkpoint(TRUNCATE)")
        data, before = self._source.read_bytes(), self._pages
        self._pages = {at // PAGE_BYTES + 1: data[at : at + PAGE_BYTES] for at in range(0, len(data), PAGE_BYTES)}
        return {number: page for number, page in self._pages.items() if before.get(number) != page}


def connect_with_python(uri: str, busy_seconds: float, _guard: object) -> SimpleNamespace:
    db = sqlite3.connect(uri, timeout=busy_seconds, isolation_level=None, uri=True)
    return SimpleNamespace(query=lambda sql: db.execute(sql).fetchall(), close=db.close)


@pytest.fixture
def source(tmp_path: Path, monkeypatch):
    # The readers use Python's SQLite. Within one process, only the same library sees their locks.
    monkeypatch.setattr(library, "connect", connect_with_python)
    source = Source(tmp_path)
    with contextlib.closing(source.db), contextlib.closing(source.replica):
        yield source


def test_readers_see_each_commit_across_index_blocks_checkpoints_and_shrinking(source: Source):
    with source.reader() as db:
        for script in ("INSERT INTO t VALUES (zeroblob(17e6))", "DELETE FROM t; VACUUM", "INSERT INTO t VALUES (1)"):
            source.write(script)
            assert source.is_shown_by(db)
            source.replica.checkpoint_if_due()
            assert source.is_shown_by(db)

    assert source.replica.wal_bytes < 10 * PAGE_BYTES


def test_an_open_query_keeps_its_state_and_only_delays_the_checkpoint(source: Source):
    source.write("INSERT INTO t VALUES (1), (2), (3)")
    with source.reader() as old, source.reader() as new:
        rows = old.execute("SELECT a FROM t")
        source.write("UPDATE t SET a = zeroblob(15e5)")
        source.replica.checkpoint_if_due()

        assert source.is_shown_by(new)
        assert source.replica.wal_bytes > 4e6
        assert rows.fetchall() == [(1,), (2,), (3,)]


def test_the_writer_sees_the_locks_of_a_local_read_in_its_own_process(tmp_path: Path):
    source = Source(tmp_path)
    source.write(f"INSERT INTO t SELECT zeroblob(1500) FROM json_each('{[0] * 2000}')")
    reader = ReplicaConnection(source.path, ())
    with contextlib.closing(source.db), contextlib.closing(source.replica), contextlib.closing(reader):
        rows = reader.run(LocalQuery(statements.read("SELECT a FROM t"), (), timeout_seconds=30), release=lambda: None)
        source.write("UPDATE t SET a = randomblob(1500)")
        source.replica.checkpoint_if_due()

        assert set(rows.rows) == {(bytes(1500),)}


def test_sqlite_recovers_the_log_without_its_index(source: Source, tmp_path: Path):
    source.write("INSERT INTO t VALUES (zeroblob(9000))")
    source.write("INSERT INTO t VALUES (2)")
    for end in ("", "-wal"):
        shutil.copy(f"{source.path}{end}", tmp_path / f"recovered{end}")

    with source.reader(tmp_path / "recovered") as db:
        assert source.is_shown_by(db)


@pytest.mark.parametrize("end", ["", "-wal", "-shm"])
def test_a_replaced_file_is_not_in_place(source: Source, end: str):
    assert source.replica.is_in_place()
    Path(f"{source.path}{end}").unlink()
    Path(f"{source.path}{end}").touch()

    assert not source.replica.is_in_place()


def test_a_schema_with_newer_sql_does_not_stop_checkpoints(source: Source, tmp_path: Path):
    source.write("PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE TABLE t (a) OF THE FUTURE'")
    with contextlib.closing(WalFile(Path(shutil.copy(tmp_path / "source", tmp_path / "later")))) as replica:
        for _ in range(wal_file._CHECKPOINT_FRAMES):
            replica.commit({1: source.first_page})
        replica.checkpoint_if_due()

        assert replica.wal_bytes == 0


def insert_from_outside(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path, timeout=0, isolation_level=None)) as other:
        other.execute("INSERT INTO t VALUES ('from outside')")


def test_another_sqlite_cannot_write_before_or_after_a_checkpoint(source: Source):
    for _ in range(2):
        with pytest.raises(sqlite3.OperationalError, match="database is locked"):
            insert_from_outside(source.path)
        source.write("INSERT INTO t VALUES (zeroblob(5e6))")
        source.replica.checkpoint_if_due()

    with source.reader() as db:
        assert source.is_shown_by(db)


def test_a_commit_that_gets_the_lock_during_a_checkpoint_is_noticed(source: Source, monkeypatch):
    source.write("INSERT INTO t VALUES (zeroblob(5e6))")
    take = source.replica._index.take_write_lock
    monkeypatch.setattr(source.replica._index, "take_write_lock", lambda: (insert_from_outside(source.path), take()))

    with pytest.raises(OSError, match="another program has modified"):
        source.replica.checkpoint_if_due()


@pytest.mark.parametrize("end", ["", "-wal", "-shm"])
def test_commit_is_refused_after_another_program_has_written(source: Source, end: str):
    source.write("INSERT INTO t VALUES (1)")
    with Path(f"{source.path}{end}").open("r+b") as file:
        file.write(b"other")

    with pytest.raises(OSError, match="another program has modified"):
        source.write("INSERT INTO t VALUES (2)")


def test_a_commit_from_before_the_first_lock_is_noticed(source: Source, tmp_path: Path):
    path = Path(shutil.copy(tmp_path / "source", tmp_path / "later"))
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("INSERT INTO t VALUES ('from outside')")

        with pytest.raises(OSError, match="another program"):
            WalFile(path)


def test_a_short_write_commits_nothing(source: Source, monkeypatch):
    source.write("INSERT INTO t VALUES (1)")
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda descriptor, data, offset: pwrite(descriptor, data[:-1], offset))

    with pytest.raises(OSError, match="disk is full"):
        source.write("INSERT INTO t VALUES (2)")

    with source.reader() as db:
        assert db.execute("SELECT a FROM t").fetchall() == [(1,)]


@pytest.mark.parametrize("is_released", [True, False])
def test_the_writer_waits_for_the_write_lock_until_a_deadline(source: Source, tmp_path: Path, monkeypatch, is_released):
    path = Path(shutil.copy(tmp_path / "source", tmp_path / "later"))
    pauses = []

    def sleep(seconds: float) -> None:
        pauses.append(seconds)
        if is_released:
            other.rollback()

    monkeypatch.setattr(wal_index, "time", SimpleNamespace(monotonic=lambda: len(pauses) / 10, sleep=sleep))
    with contextlib.closing(sqlite3.connect(path)) as other:
        other.execute("BEGIN IMMEDIATE")
        with contextlib.nullcontext() if is_released else pytest.raises(BlockingIOError):
            WalFile(path).close()

    assert pauses
