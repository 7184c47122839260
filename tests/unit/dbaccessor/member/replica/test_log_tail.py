"""Reading a log whose files are changing concurrently."""

from __future__ import annotations

import contextlib
import errno
import os
from pathlib import Path

import pytest

from dbaccessor.dqlite.raft.protocol import Messages
from dbaccessor.dqlite.raft.recent_entries import EntryCollector, RecentEntries
from dbaccessor.member.replica import log_tail
from dbaccessor.member.replica.log_tail import Gap, LogTail
from samples import raft_logs, raft_messages


def segment(path: Path, *entries: tuple[int, int]) -> Path:
    """Write entries of these terms and sizes. The size tells them apart."""
    path.write_bytes(
        raft_logs.FORMAT + b"".join(raft_logs.batch(term, size=size) for term, size in entries) + bytes(512)
    )
    return path


def closed(directory: Path, first: int, *entries: tuple[int, int]) -> Path:
    return segment(directory / f"{first:016d}-{first + len(entries) - 1:016d}", *entries)


def read(tail: LogTail, term: int, last: int) -> list[tuple[int, int]]:
    return [(entry.log_index, len(entry.data)) for entry in tail.read(term, last)]


def receive(recent: RecentEntries, term: int, *sizes: int, after: int) -> None:
    data = raft_messages.opening(2) + raft_messages.append_entries(term, *sizes, after=after)
    EntryCollector(recent).feed(Messages().feed(memoryview(data)))


@pytest.fixture
def recent():
    recent = RecentEntries()
    recent.is_wanted = True
    return recent


@pytest.fixture
def tail(tmp_path: Path, recent: RecentEntries):
    with contextlib.closing(LogTail(tmp_path, 0, recent)) as tail:
        yield tail


def test_entries_come_in_order_across_segments_and_only_up_to_the_committed_one(tmp_path: Path, tail: LogTail):
    closed(tmp_path, 1, (1, 8), (1, 100_000))
    (tmp_path / "open-3").write_bytes(raft_logs.FORMAT + raft_logs.batch(2, 2, 2))
    segment(tmp_path / "open-4", (2, 16))

    assert read(tail, 2, 4) == [(1, 8), (2, 100_000), (3, 24), (4, 24)]
    assert read(tail, 2, 6) == [(5, 24)], "only the oldest open segment has a known first index"
    (tmp_path / "open-3").rename(tmp_path / f"{3:016d}-{5:016d}")
    assert read(tail, 2, 6) == [(6, 16)]


def test_a_deposed_leaders_entries_are_never_read(tmp_path: Path, tail: LogTail):
    deposed = segment(tmp_path / "open-1", (1, 8), (1, 16), (1, 16))
    assert read(tail, 1, 1) == [(1, 8)]

    assert read(tail, 2, 3) == []
    deposed.unlink()
    closed(tmp_path, 1, (1, 8))
    segment(tmp_path / "open-2", (2, 32), (2, 40))

    assert read(tail, 2, 3) == [(2, 32), (3, 40)]


def test_received_entries_need_no_disk_and_come_only_up_to_the_committed_one(tail: LogTail, recent: RecentEntries):
    receive(recent, 1, 8, 16, 24, after=0)

    assert read(tail, 1, 2) == [(1, 8), (2, 16)]
    assert read(tail, 1, 4) == [(3, 24)]


def test_a_deposed_leaders_entries_are_never_taken_from_memory(tmp_path: Path, tail: LogTail, recent: RecentEntries):
    receive(recent, 1, 8, 16, after=0)
    assert read(tail, 1, 1) == [(1, 8)]

    assert read(tail, 2, 2) == []
    segment(tmp_path / "open-1", (1, 8), (2, 32))
    assert read(tail, 2, 2) == [(2, 32)]


@pytest.mark.parametrize("segment_bytes", [0, 1 << 20])
def test_reads_alternate_between_memory_and_disk_across_segments(
    tmp_path: Path, tail, recent, monkeypatch, segment_bytes
):
    monkeypatch.setattr(log_tail, "_SEGMENT_BYTES", segment_bytes)
    closed(tmp_path, 1, (1, 8), (1, 16), (1, 24), (1, 32))
    segment(tmp_path / "open-2", (1, 40), (1, 48))
    receive(recent, 1, 16, after=1)
    receive(recent, 1, 32, 40, after=3)

    taken = [entry for last in range(1, 7) for entry in read(tail, 1, last)]

    assert taken == [(index, 8 * index) for index in range(1, 7)]


def test_a_truncation_between_listing_and_opening_misnumbers_no_entry(tmp_path: Path, tail: LogTail, monkeypatch):
    old = closed(tmp_path, 1, (1, 8), (1, 16))
    (tmp_path / "open-2").write_bytes(bytes(512))
    opening = log_tail.SegmentReader

    def truncate_first(path: Path, first: int):
        if old.exists():
            old.unlink()
            closed(tmp_path, 1, (1, 8))
            segment(tmp_path / "open-2", (2, 32))
        return opening(path, first)

    monkeypatch.setattr(log_tail, "SegmentReader", truncate_first)

    assert read(tail, 2, 3) == [], "entry 2 was taken for entry 3"


def test_half_written_entry_is_returned_once_it_is_complete(tmp_path: Path, tail: LogTail):
    path = segment(tmp_path / "open-1", (1, 8), (1, 5000))
    whole = path.read_bytes()
    path.write_bytes(whole[:4096].ljust(len(whole), b"\0"))

    assert read(tail, 1, 2) == [(1, 8)]
    path.write_bytes(whole)
    assert read(tail, 1, 2) == [(2, 5000)]


def test_entries_that_only_a_snapshot_has_raise_gap(tmp_path: Path, tail: LogTail):
    raft_logs.snapshot(tmp_path, 1, 5)
    segment(tmp_path / "open-1", (1, 8))

    with pytest.raises(Gap):
        read(tail, 1, 6)
    tail.position = 5
    assert read(tail, 1, 6) == [(6, 8)]


def test_a_segment_that_is_renamed_after_the_listing_is_read_the_next_time(tmp_path: Path, tail: LogTail, monkeypatch):
    segment(tmp_path / "open-1", (1, 8))
    opening = log_tail.SegmentReader

    def rename_first(path: Path, first: int):
        path.rename(tmp_path / f"{1:016d}-{1:016d}")
        return opening(path, first)

    monkeypatch.setattr(log_tail, "SegmentReader", rename_first)

    assert read(tail, 1, 1) == []
    assert read(tail, 1, 1) == [(1, 8)]


def test_the_log_is_read_on_a_file_system_without_direct_io(tmp_path: Path, tail: LogTail, monkeypatch):
    closed(tmp_path, 1, (1, 8))
    opening = os.open

    def refuse_direct(path, flags, *args, **options):
        if flags & os.O_DIRECT:
            raise OSError(errno.EINVAL, "Invalid argument")
        return opening(path, flags, *args, **options)

    monkeypatch.setattr(os, "open", refuse_direct)

    assert read(tail, 1, 1) == [(1, 8)]
