"""A query that calls a Python function works with one member, as it does with three."""

import contextlib
import os
import sqlite3
import tempfile

import pytest

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.client.local_reads import fetched_copy


@pytest.fixture
def connect(tmp_path, monkeypatch):
    (tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))

    def connect(**options):
        db = dbaccessor.connect(tmp_path / "data", f"127.80.{os.getpid() % 250}.41", **options)
        db.create_function("twice", 1, lambda value: 2 * value)
        return stack.enter_context(contextlib.closing(db))

    with contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        yield connect


def test_query_sees_only_committed_data_and_leaves_no_file(connect, tmp_path, monkeypatch):
    reader = connect(detect_types=sqlite3.PARSE_DECLTYPES)
    writer = connect()
    writer.executescript("CREATE TABLE t (n, name)")

    for count in (0, 1500, 3000):
        writer.executemany("INSERT INTO t VALUES (?, 'a')", [(n,) for n in range(count, count + 1500)])
        assert reader.execute("SELECT twice(n), name FROM t").fetchall() == [(2 * n, "a") for n in range(count)]
        writer.commit()

    assert list((tmp_path / "temporary").iterdir()) == []
    with pytest.raises(dbapi.OperationalError, match="user-defined function raised exception"):
        reader.execute("SELECT twice(NULL)")
    with pytest.raises(dbapi.NotSupportedError, match="runs on the leader"), writer.transaction():
        writer.execute("SELECT twice(1)")
    monkeypatch.setattr(fetched_copy, "MAX_BYTES", 4096)
    with pytest.raises(dbapi.ProgrammingError, match="run 3 members"):
        reader.execute("SELECT twice(1)")
