"""Reading raft logs from disk: whole, torn, with a hole, with a flipped bit."""

from __future__ import annotations

import os
import sqlite3
import struct
from contextlib import closing
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor import errors
from dbaccessor.dqlite.raft import disk_log, file_format, membership, new_log
from samples.raft_logs import FORMAT, batch, change, closed, flip, members, opened, snapshot


def test_read_returns_the_last_term_and_index_across_segments(tmp_path: Path):
    closed(tmp_path, 1, 1, 1, 2)
    closed(tmp_path, 4, 2)
    opened(tmp_path, 5, 3, 4)
    opened(tmp_path, 6)

    assert disk_log.read(tmp_path) == disk_log.Log(4, 6, 1)


def test_log_begins_after_its_snapshot(tmp_path: Path):
    snapshot(tmp_path, 2, 7)
    opened(tmp_path, 1, 3)

    assert disk_log.read(tmp_path) == disk_log.Log(3, 8, 8)


def test_batch_torn_by_a_kill_ends_the_log_and_is_not_damage(tmp_path: Path):
    opened(tmp_path, 1, 1, 1, tail=batch(2)[:20] + bytes(64))

    assert disk_log.read(tmp_path) == disk_log.Log(1, 2, 1)


@pytest.mark.parametrize("last", [True, False])
def test_entry_of_any_size_and_later_entries_are_read(tmp_path: Path, last: bool):
    """The library puts an entry into one segment, however large it is."""
    large = 65 << 20
    head = struct.pack("<QQB3xI", 1, 2, 1, large)  # Its data is zeros, of which the checksum is 0.
    path = closed(tmp_path, 1, 1, last=2)
    with path.open("ab") as file:
        file.write(struct.pack("<II", file_format.checksum([head]), 0) + head)
    os.truncate(path, path.stat().st_size + large)
    if not last:
        closed(tmp_path, 3, 3)

    assert disk_log.read(tmp_path) == (disk_log.Log(2, 2, 1) if last else disk_log.Log(3, 3, 1))
    assert disk_log.cut(tmp_path) == disk_log.read(tmp_path)


def test_a_flipped_bit_anywhere_in_a_large_entry_is_damage(tmp_path: Path):
    path = tmp_path / "0000000000000001-0000000000000001"
    path.write_bytes(FORMAT + batch(1, size=5 << 19))
    assert disk_log.read(tmp_path) == disk_log.Log(1, 1, 1)

    for offset in (100, 3 << 19, -1):
        flip(path, offset % path.stat().st_size)
        assert path.name in disk_log.read(tmp_path).damage
        flip(path, offset % path.stat().st_size)


def test_bytes_far_past_the_end_of_a_segment_are_damage(tmp_path: Path):
    path = closed(tmp_path, 1, 1)
    with path.open("ab") as file:
        file.write(bytes(3 << 20) + b"x\0" + bytes(2 << 20) + b"yz" + bytes(99))

    log = disk_log.read(tmp_path)
    assert (log.index, log.damage) == (1, f"{path.name} has {(2 << 20) + 4} trailing bytes")


@pytest.mark.parametrize("offset", [0, 8, 20, 60])
def test_a_flipped_bit_in_a_closed_segment_is_named_with_its_file(tmp_path: Path, offset: int):
    closed(tmp_path, 1, 1, 1)
    path = closed(tmp_path, 3, 2, 2)
    closed(tmp_path, 5, 2)
    flip(path, offset)

    log = disk_log.read(tmp_path)
    assert log.index == 2
    assert path.name in log.damage


def test_a_missing_segment_is_a_hole(tmp_path: Path):
    closed(tmp_path, 1, 1)
    closed(tmp_path, 5, 1)

    assert disk_log.read(tmp_path) == disk_log.Log(1, 1, 1, "entries 2 to 4 are missing", complete=False)


def test_a_log_that_begins_in_the_middle_without_a_snapshot_is_damaged(tmp_path: Path):
    closed(tmp_path, 5, 1)

    assert disk_log.read(tmp_path).damage == "entries 1 to 4 are missing"


def test_damaged_snapshot_meta_is_damage_despite_an_older_snapshot(tmp_path: Path):
    snapshot(tmp_path, 1, 4)
    snapshot(tmp_path, 1, 8)
    flip(tmp_path / "snapshot-1-8-77.meta", 30)

    assert "snapshot-1-8-77.meta" in disk_log.read(tmp_path).damage


def test_entries_after_a_torn_open_segment_are_damage(tmp_path: Path):
    opened(tmp_path, 1, 1, tail=batch(1)[:-8] + bytes(8))
    opened(tmp_path, 2, 1)

    assert "open-1" in disk_log.read(tmp_path).damage


@given(st.integers(0, 3), st.integers(8, 200))
def test_cut_leaves_an_undamaged_log_of_the_reported_length(tmp_path_factory, which: int, offset: int):
    directory = tmp_path_factory.mktemp("log")
    paths = [closed(directory, 1, 1, 1), closed(directory, 3, 1, 2), closed(directory, 5, 2), opened(directory, 9, 3)]
    flip(paths[which], offset % paths[which].stat().st_size)
    told = disk_log.read(directory)

    left = disk_log.cut(directory)

    assert left == disk_log.read(directory) and left.damage == ""
    assert (left.term, left.index) == (told.term, told.index)


def test_missing_or_empty_directory_is_an_empty_log(tmp_path: Path):
    assert disk_log.read(tmp_path / "nowhere") == disk_log.read(tmp_path) == disk_log.Log()


@pytest.mark.parametrize("name", ["0000000000000001-0000000000000001", "open-1", "snapshot-1-8-77.meta"])
def test_unknown_format_raises_and_is_never_cut(tmp_path: Path, name: str):
    opened(tmp_path, 1, 1)
    snapshot(tmp_path, 1, 8)
    (tmp_path / name).write_bytes(struct.pack("<Q", 2) + batch(1))

    for use in (disk_log.read, disk_log.cut):
        with pytest.raises(file_format.UnknownFormat, match=f"{name} has format 2, .* refresh"):
            use(tmp_path)
    assert (tmp_path / name).exists()


# Who the members are.


def test_membership_comes_from_the_newest_configuration_entry(tmp_path: Path):
    snapshot(tmp_path, 1, 2, members("a"))
    closed(tmp_path, 3, 1, 1).write_bytes(FORMAT + change("a", "b"))
    opened(tmp_path, 1, 1, tail=change("a", "b", "c") + batch(1) + bytes(64))

    assert tuple(membership.roles(tmp_path)) == ("a", "b", "c")


def test_membership_ignores_a_torn_configuration_entry(tmp_path: Path):
    opened(tmp_path, 1, 1, tail=change("a", "b") + change("a", "b", "c")[:-8] + bytes(64))

    assert tuple(membership.roles(tmp_path)) == ("a", "b")


def test_membership_falls_back_to_the_snapshot(tmp_path: Path):
    snapshot(tmp_path, 1, 2, members("a", "b"))
    opened(tmp_path, 1, 1, 1)

    assert tuple(membership.roles(tmp_path)) == ("a", "b")


def test_membership_ignores_segments_before_a_received_snapshot(tmp_path: Path):
    closed(tmp_path, 1, 1, 1).write_bytes(FORMAT + change("a", "b"))
    snapshot(tmp_path, 2, 50, members("a", "b", "c"))

    assert tuple(membership.roles(tmp_path)) == ("a", "b", "c")


def test_membership_skips_the_segments_that_a_snapshot_covers(tmp_path: Path):
    closed(tmp_path, 1, 1, 1).write_bytes(FORMAT + change("a", "b"))
    snapshot(tmp_path, 2, 50, members("a", "b", "c"))
    closed(tmp_path, 51, 2, 2)

    assert membership.roles(tmp_path) == {"a": "voter", "b": "voter", "c": "spare"}


def test_membership_is_empty_without_a_log_or_with_unknown_encoding(tmp_path: Path):
    assert tuple(membership.roles(tmp_path / "none")) == ()
    snapshot(tmp_path, 2, 50, b"\2" + members("a")[1:])
    assert tuple(membership.roles(tmp_path)) == ()


def test_membership_is_empty_if_a_segment_has_an_unknown_format(tmp_path: Path):
    snapshot(tmp_path, 1, 2, members("a", "b"))
    (tmp_path / "open-1").write_bytes(struct.pack("<Q", 2) + change("a", "b", "c"))
    assert tuple(membership.roles(tmp_path)) == ()


def test_newlog_writes_a_valid_log_with_one_member(tmp_path: Path):
    (empty := tmp_path / "empty").mkdir()
    (filled := tmp_path / "filled").mkdir()
    with closing(sqlite3.connect(tmp_path / "t")) as database:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("CREATE TABLE t (n)")

    new_log.write(empty, 4711, "a")
    new_log.write(filled, 4711, "a", {"t": tmp_path / "t"})

    assert disk_log.read(empty) == disk_log.Log(term=1, index=1, first=1)
    assert disk_log.read(filled) == disk_log.Log(term=1, index=1)
    assert tuple(membership.roles(empty)) == tuple(membership.roles(filled)) == ("a",)


def test_newlog_refuses_a_database_that_would_abort_libdqlite(tmp_path: Path):
    with closing(sqlite3.connect(tmp_path / "t")) as database:
        database.execute("CREATE TABLE t (n)")

    with pytest.raises(errors.Refused, match="database t must use"):
        new_log.write(tmp_path, 4711, "a", {"t": tmp_path / "t"})
