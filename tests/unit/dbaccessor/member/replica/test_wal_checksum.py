"""The engine computes the checksums that SQLite writes into its log."""

import contextlib
import sqlite3
import struct
import sys

import pytest

from dbaccessor.member.replica import wal_checksum


@pytest.mark.skipif(sys.byteorder != "little", reason="this SQLite writes big-endian checksums")
def test_each_frame_gets_the_checksum_that_sqlite_gave_it(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as db:
        db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT randomblob(50000)")
        log = memoryview((tmp_path / "db-wal").read_bytes())
    frames = list(struct.iter_unpack(">8s8xII4096s", log[32:]))

    sums = wal_checksum.extend(wal_checksum.INITIAL, log[:24])

    assert len(frames) > 10
    for header, first, second, page in frames:
        sums = wal_checksum.extend(sums, header + page)
        assert sums == (first, second)
