"""The replica refuses pages that would give its readers a wrong database."""

import contextlib
import sqlite3

import pytest

from dbaccessor.backup import replacement
from dbaccessor.client.local_reads import library, shared_state
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.dqlite.raft.recent_entries import RecentEntries
from dbaccessor.member.replica.replica import Replica
from dbaccessor.member.replica.wal_file import PAGE_BYTES


@pytest.fixture
def replica(tmp_path):
    replica = Replica(tmp_path, tmp_path / "replica", RecentEntries(), lambda *_: None)
    replica.load_snapshot()
    yield replica
    replica.discard()


def test_no_database_is_created_without_its_first_page(replica):
    with pytest.raises(ValueError, match="first page of database shop"):
        replica._commit({"shop": {2: bytes(PAGE_BYTES)}})

    assert not list(replica.folder.iterdir())


def test_the_file_of_a_deleted_database_is_not_used_again_after_a_foreign_write(replica, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "empty")) as db:
        db.execute("PRAGMA journal_mode = WAL")
    changes = {"shop": {1: (tmp_path / "empty").read_bytes()}}
    replica._commit(changes)
    assert not replica.files

    shared_state.file_of(replica.folder, "shop").write_bytes(changes["shop"][1])

    with pytest.raises(OSError, match="another program"):
        replica._commit(changes)


def test_a_database_is_unreadable_while_it_is_being_replaced(replica, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "file")) as db:
        db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT 1")
    content = (tmp_path / "file").read_bytes()

    replica._commit({"shop": {1: replacement.with_marker(content[:PAGE_BYTES], True), 2: content[PAGE_BYTES:]}})
    replica.files["shop"].checkpoint()

    uri = f"{shared_state.file_of(replica.folder, 'shop').as_uri()}?mode=ro"
    with contextlib.closing(library.connect(uri, 1, Guard())) as reader:
        with pytest.raises(sqlite3.Error, match="malformed"):
            reader.query("SELECT count(*) FROM sqlite_schema")
        replica._commit({"shop": {1: content[:PAGE_BYTES]}})
        assert reader.query("SELECT count(*) FROM t")[0][0] == 1
