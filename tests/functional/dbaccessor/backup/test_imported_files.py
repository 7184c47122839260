"""A real node on a database that version 0.4.0 imported with `auto_vacuum` enabled."""

import contextlib
import sqlite3

import pytest

from clusters import carriers
from dbaccessor.backup import sqlite_files, sqlite_header


@pytest.mark.parametrize("mode", ["FULL", "INCREMENTAL"])
def test_a_stored_database_with_auto_vacuum_never_shrinks_and_reuses_its_pages(tmp_path, monkeypatch, mode):
    fill = "INSERT INTO t VALUES (zeroblob(4000000))"  # This needs more than one page of SQLite's pointer map.
    with contextlib.closing(sqlite3.connect(tmp_path / "plain")) as plain:
        plain.executescript(f"PRAGMA auto_vacuum = {mode}; PRAGMA journal_mode = WAL; CREATE TABLE t (x); {fill}")
    monkeypatch.setattr(sqlite_files, "_vacuum", lambda *_: None)
    monkeypatch.setattr(sqlite_header, "adapt", _use_wal)
    with contextlib.closing(carriers.Nodes(tmp_path)) as nodes:
        nodes.import_file(tmp_path / "plain")
        nodes.write("CREATE TABLE other (x)")
        ((pages,),) = nodes.read("PRAGMA page_count")

        for sql in ("DELETE FROM t", fill, "DROP TABLE t"):
            assert nodes.write(sql) is not None
            assert pages <= nodes.read("PRAGMA page_count")[0][0] < pages + 10

        assert nodes.write("PRAGMA incremental_vacuum") is None
        nodes.restart()
        assert nodes.read("PRAGMA integrity_check") == [("ok",)]


def _use_wal(path):
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.execute("PRAGMA journal_mode = WAL")
