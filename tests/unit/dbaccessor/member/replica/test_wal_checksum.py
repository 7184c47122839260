"""The engine and Python both compute the checksums that SQLite writes into its log."""

import contextlib
import sqlite3
import struct
import sys

import pytest

from dbaccessor.client.local_reads import library
from dbaccessor.member.replica import wal_checksum
from dbaccessor.unpatched.python_sqlite import PythonSqlite


@pytest.mark.skipif(sys.byteorder != "little", reason="this SQLite writes big-endian checksums")
@pytest.mark.parametrize("in_python", [False, True])
def test_each_frame_gets_the_checksum_that_sqlite_gave_it(tmp_path, monkeypatch, in_python):
    if in_python:
        monkeypatch.setattr(wal_checksum, "_load_c_function", lambda: None)
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as db:
        db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT randomblob(50000)")
        log = memoryview((tmp_path / "db-wal").read_bytes())
    frames = list(struct.iter_unpack(">8s8xII4096s", log[32:]))

    sums = wal_checksum.extend(wal_checksum.INITIAL, log[:24])

    assert len(frames) > 10
    for header, first, second, page in frames:
        sums = wal_checksum.extend(sums, header + page)
        assert sums == (first, second)


def test_only_the_engine_has_the_compiled_checksum():
    assert (wal_checksum._load_c_function() is None) == (library.chosen() is PythonSqlite)
