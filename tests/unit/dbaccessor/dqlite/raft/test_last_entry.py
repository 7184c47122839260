"""The last entry and the stored term of a node, read quickly from files that may change meanwhile."""

from __future__ import annotations

import os
import struct
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.disk_log import LastEntry


def checksum(data: bytes) -> int:
    """Compute CRC-32 bit by bit, highest bit first, as the format specifies. The library code uses another method."""
    register = 0
    for byte in data:
        register ^= byte << 24
        for _ in range(8):
            register = register << 1 ^ (0x04C11DB7 if register & 1 << 31 else 0)
            register &= 0xFFFFFFFF
    return register


def batch(*sizes: int, fill: bytes = b"x") -> bytes:
    """A batch of entries with data of these sizes."""
    head = struct.pack("<Q", len(sizes)) + b"".join(struct.pack("<QB3xI", 3, 1, size) for size in sizes)
    data = b"".join((fill * size).ljust((size + 7) // 8 * 8, b"\0") for size in sizes)
    return struct.pack("<II", checksum(head), checksum(data)) + head + data


FORMAT = struct.pack("<Q", 1)


def last_index(directory: Path) -> int:
    entry = disk_log.last_entry_on_disk(directory)
    assert entry is not None
    return entry.index


def test_last_index_comes_from_names_of_closed_segments_and_snapshots(tmp_path: Path):
    (tmp_path / "0000000000000001-0000000000000040").touch()
    assert last_index(tmp_path) == 40
    (tmp_path / "0000000000000041-0000000000000050").touch()
    assert last_index(tmp_path) == 50
    (tmp_path / "snapshot-2-90-1234").touch()
    assert last_index(tmp_path) == 50, "a snapshot counts only when its .meta is there"
    (tmp_path / "snapshot-2-90-1234.meta").touch()
    (tmp_path / "snapshot-1-95-1234").touch()
    (tmp_path / "snapshot-1-95-1234.meta").touch()
    assert last_index(tmp_path) == 90, "the newest snapshot is the one of the highest term"


def test_entries_of_open_segments_follow_the_closed_ones(tmp_path: Path):
    (tmp_path / "0000000000000001-0000000000000040").touch()
    # A local snapshot is taken of what was applied already: it adds nothing.
    for name in ("snapshot-1-42-7", "snapshot-1-42-7.meta"):
        (tmp_path / name).touch()
    (tmp_path / "open-2").write_bytes(FORMAT + batch(8) + batch(16, 24) + bytes(64))
    (tmp_path / "open-10").write_bytes(FORMAT + batch(0))
    (tmp_path / "open-11").write_bytes(bytes(4096))
    (tmp_path / "open-12").write_bytes(b"")

    assert last_index(tmp_path) == 40 + 3 + 1


def test_log_that_begins_after_a_received_snapshot_is_counted_from_it(tmp_path: Path):
    for name in ("snapshot-1-42-7", "snapshot-1-42-7.meta"):
        (tmp_path / name).touch()
    (tmp_path / "open-1").write_bytes(FORMAT + batch(8, 8))

    assert last_index(tmp_path) == 44


def test_an_entry_of_any_size_counts_with_its_term(tmp_path: Path):
    """The library puts an entry into one segment, however large it is."""
    large = 65 << 20
    head = struct.pack("<QQB3xI", 1, 4, 1, large)  # Its data is zeros, of which the checksum is 0.
    path = tmp_path / "open-1"
    path.write_bytes(FORMAT + batch(8) + struct.pack("<II", checksum(head), 0) + head)
    os.truncate(path, path.stat().st_size + large)

    assert disk_log.last_entry_on_disk(tmp_path) == LastEntry(term=4, index=2)

    path.rename(tmp_path / "0000000000000001-0000000000000002")

    assert disk_log.last_entry_on_disk(tmp_path) == LastEntry(term=4, index=2)


def test_truncated_large_entry_does_not_count(tmp_path: Path):
    head = struct.pack("<QQB3xI", 1, 4, 1, 65 << 20)
    path = tmp_path / "open-1"
    path.write_bytes(FORMAT + batch(8) + struct.pack("<II", checksum(head), 0) + head)
    os.truncate(path, 65 << 20)

    assert disk_log.last_entry_on_disk(tmp_path) == LastEntry(term=3, index=1)


batches = st.lists(st.lists(st.integers(min_value=0, max_value=40), min_size=1, max_size=4), max_size=5)


@given(batches, st.data())
def test_truncated_open_segment_counts_its_whole_batches(
    tmp_path_factory: pytest.TempPathFactory, sizes: list[list[int]], data: st.DataObject
):
    parts = [batch(*some) for some in sizes]
    content = FORMAT + b"".join(parts)
    cut = data.draw(st.integers(min_value=0, max_value=len(content)))
    directory = tmp_path_factory.mktemp("cut")
    (directory / "open-1").write_bytes(content[:cut] + bytes(100))
    whole = 0
    end = len(FORMAT)
    for some, part in zip(sizes, parts, strict=True):
        end += len(part)
        # Zeros follow: data that ends in zeros may be complete although its last bytes were cut off.
        if end <= cut or content[cut:end] == bytes(end - cut):
            whole += len(some)
        else:
            break

    assert last_index(directory) == whole


@given(batches.filter(bool), st.data())
def test_a_last_batch_with_a_changed_byte_does_not_count(
    tmp_path_factory: pytest.TempPathFactory, sizes: list[list[int]], data: st.DataObject
):
    parts = [batch(*some) for some in sizes]
    last = bytearray(parts[-1])
    last[data.draw(st.integers(min_value=0, max_value=len(last) - 1))] ^= data.draw(st.integers(1, 255))
    directory = tmp_path_factory.mktemp("changed")
    (directory / "open-1").write_bytes(FORMAT + b"".join(parts[:-1]) + last)

    assert last_index(directory) == sum(map(len, sizes[:-1]))


@given(st.binary(max_size=400))
def test_any_content_of_an_open_segment_is_counted_or_ignored(tmp_path_factory: pytest.TempPathFactory, content: bytes):
    directory = tmp_path_factory.mktemp("garbage")
    (directory / "open-1").write_bytes(FORMAT + content)

    assert last_index(directory) >= 0


@pytest.mark.parametrize("renamed", ["before it is opened", "after it was read"])
def test_segment_renamed_during_the_read_is_counted_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renamed: str):
    (tmp_path / "0000000000000001-0000000000000040").touch()
    (tmp_path / "open-1").write_bytes(FORMAT + batch(8, 8))
    entries_of = disk_log._entries_of

    def rename() -> None:
        monkeypatch.setattr(disk_log, "_entries_of", entries_of)
        (tmp_path / "open-1").rename(tmp_path / "0000000000000041-0000000000000042")
        (tmp_path / "open-2").write_bytes(FORMAT + batch(8))

    def rename_too(path: Path) -> tuple[int, int]:
        if renamed == "before it is opened":
            rename()
            return entries_of(path)
        entries = entries_of(path)
        rename()
        return entries

    monkeypatch.setattr(disk_log, "_entries_of", rename_too)

    assert last_index(tmp_path) == 43


def test_last_term_comes_from_the_last_segment_or_snapshot(tmp_path: Path):
    closed = tmp_path / "0000000000000001-0000000000000002"
    closed.write_bytes(FORMAT + batch(8, 8))
    (tmp_path / "open-1").write_bytes(FORMAT)

    assert disk_log.last_entry_on_disk(tmp_path) == LastEntry(term=3, index=2)

    for name in ("snapshot-2-1-99", "snapshot-5-7-99"):
        (tmp_path / name).touch()
        (tmp_path / f"{name}.meta").touch()

    assert disk_log.last_entry_on_disk(tmp_path) == LastEntry(term=5, index=7)


def test_last_entries_are_ordered_by_term_before_index():
    assert LastEntry(term=3, index=900) < LastEntry(term=4, index=8)


UNKNOWN = struct.pack("<Q", 2)


@pytest.mark.parametrize("name", ["0000000000000001-0000000000000002", "open-1", "snapshot-3-2-99.meta"])
def test_last_entry_is_none_for_an_unknown_format(tmp_path: Path, name: str):
    (tmp_path / "snapshot-3-2-99").touch()
    (tmp_path / "snapshot-3-2-99.meta").touch()
    (tmp_path / name).write_bytes(UNKNOWN + batch(8, 8))

    assert disk_log.last_entry_on_disk(tmp_path) is None


# The term that a node starts with.


def metadata(term: int, version: int = 1, kind: int = 1) -> bytes:
    return struct.pack("<4Q", kind, version, term, 8)


def test_stored_term_of_an_unused_directory_is_zero(tmp_path: Path):
    assert disk_log.stored_term(tmp_path) == 0
    assert disk_log.stored_term(tmp_path / "missing") == 0


def test_stored_term_is_the_newest_of_both_metadata_files(tmp_path: Path):
    (tmp_path / "metadata1").write_bytes(metadata(7, version=3))
    assert disk_log.stored_term(tmp_path) == 7
    (tmp_path / "metadata2").write_bytes(metadata(6, version=2))
    assert disk_log.stored_term(tmp_path) == 7


def test_stored_term_ignores_a_torn_metadata_file(tmp_path: Path):
    (tmp_path / "metadata1").write_bytes(metadata(7)[:20])
    (tmp_path / "metadata2").write_bytes(metadata(6, version=2))
    assert disk_log.stored_term(tmp_path) == 6


@pytest.mark.parametrize("name", ["metadata1", "open-1"])
def test_stored_term_is_zero_if_all_files_are_empty(tmp_path: Path, name: str):
    (tmp_path / name).write_bytes(b"")
    assert disk_log.stored_term(tmp_path) == 0


def test_stored_term_is_none_for_entries_without_metadata(tmp_path: Path):
    (tmp_path / "open-1").write_bytes(struct.pack("<Q", 1) + batch(8))
    assert disk_log.stored_term(tmp_path) is None


@pytest.mark.parametrize("content", [metadata(7, kind=2), metadata(7, kind=2)[:24], metadata(7) + bytes(8)])
def test_stored_term_is_none_if_one_file_has_an_unknown_format(tmp_path: Path, content: bytes):
    (tmp_path / "metadata1").write_bytes(content)
    (tmp_path / "metadata2").write_bytes(metadata(6, version=2))
    assert disk_log.stored_term(tmp_path) is None
