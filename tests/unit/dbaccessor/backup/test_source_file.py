"""Copying a file for an import, in each state that its program can leave it in."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from dbaccessor import errors
from dbaccessor.backup import source_file
from dbaccessor.state import free_space
from message_facts import with_facts

WAL = "PRAGMA journal_mode = WAL; UPDATE t SET a = 'committed'"
UNFINISHED = "PRAGMA cache_size = 1; BEGIN; UPDATE t SET a = 'uncommitted', b = randomblob(900000)"


def connect(path):
    return closing(sqlite3.connect(path, isolation_level=None))


def leave(tmp_path, script, suffixes):
    """Return a database in its own directory, with the files that `suffixes` names as they were after `script`."""
    source = tmp_path / "owner" / "app.db"
    source.parent.mkdir()
    with connect(tmp_path / "live") as live:
        live.executescript(f"CREATE TABLE t AS SELECT 'old' AS a, zeroblob(900000) AS b; {script}")
        for suffix in suffixes:
            shutil.copyfile(tmp_path / f"live{suffix}", f"{source}{suffix}")
    return source


def files_next_to(source):
    return {file.name: file.read_bytes() for file in source.parent.iterdir()}


@pytest.mark.parametrize(
    ("script", "suffixes"),
    [
        (f"UPDATE t SET a = 'committed'; {UNFINISHED}", ("", "-journal")),
        (f"{WAL}; PRAGMA wal_checkpoint", ("",)),
        (f"{WAL}; {UNFINISHED}", ("", "-wal")),
        (f"{WAL}; {UNFINISHED}", ("", "-wal", "-shm")),
    ],
    ids=["hot journal", "clean stop in WAL mode", "log without its index", "crash in WAL mode"],
)
def test_the_copy_has_the_committed_rows_and_the_directory_is_unchanged(tmp_path, script, suffixes):
    source = leave(tmp_path, script, suffixes)
    (tmp_path / "link").symlink_to(source)
    before = files_next_to(source)

    source_file.copy(tmp_path / "link", tmp_path / "copy")

    assert files_next_to(source) == before
    with connect((tmp_path / "copy").rename(tmp_path / "alone")) as database:
        assert database.execute("SELECT a, b = zeroblob(900000) FROM t").fetchall() == [("committed", 1)]


def test_a_file_that_changes_while_it_is_copied_without_locks_is_refused(tmp_path, monkeypatch):
    source = leave(tmp_path, f"{WAL}; PRAGMA wal_checkpoint", ("",))
    copy_file = shutil.copyfile

    def copy_and_write(*paths):
        copy_file(*paths)
        with connect(source) as owner:
            owner.execute("INSERT INTO t SELECT * FROM t")

    monkeypatch.setattr(shutil, "copyfile", copy_and_write)

    with pytest.raises(errors.Refused, match=with_facts("changed", "stop the program")):
        source_file.copy(source, tmp_path / "copy")


def test_nothing_is_copied_if_that_would_leave_a_member_too_little_space(tmp_path, monkeypatch):
    source = leave(tmp_path, "", ("",))
    usage = shutil.disk_usage(tmp_path)._replace(free=free_space.MIN_BYTES + source.stat().st_size)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)

    with pytest.raises(errors.Refused, match=with_facts("free up space")):
        source_file.copy(source, tmp_path / "copy")
    assert not (tmp_path / "copy").exists()
