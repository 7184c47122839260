"""Salvaging a log with one damaged file: every kind of damage on every kind of file."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from dbaccessor.dqlite.raft import disk_log, file_format, salvage
from dbaccessor.dqlite.raft.salvage import Segment, Snapshot
from samples.raft_logs import DAMAGES, FORMAT, batch, deleted, emptied, halved, snapshot, zeroed

# 2 KiB in one LZ4 frame, with the checksum that libdqlite asks for.
STATE = b"".join(
    [b"\x04\x22\x4d\x18\x64\x40\xa7", b"\x00\x08\x00\x80", bytes(range(256)) * 8, bytes(4), b"\x28\xe8\x1b\x58"]
)


@pytest.fixture(scope="module")
def whole(tmp_path_factory) -> Path:
    """Entries 1 to 13 in three closed segments and two open ones, with snapshots at 4 and 8."""
    directory = tmp_path_factory.mktemp("whole")
    for index in (4, 8):
        snapshot(directory, 1, index)
        (directory / f"snapshot-1-{index}-77").write_bytes(STATE)
    for first in (1, 4, 7):
        kinds = [file_format.CHANGE if first == 1 else 1, 1, 1]
        entries = b"".join(batch(1, size=1024, kind=kind) for kind in kinds)
        (directory / f"{first:016d}-{first + 2:016d}").write_bytes(FORMAT + entries)
    (directory / "open-1").write_bytes(FORMAT + b"".join(batch(2, size=1024) for _ in range(3)))
    (directory / "open-2").write_bytes(FORMAT + batch(3, size=1024) + bytes(4096))
    for version in (1, 2):
        (directory / f"metadata{version}").write_bytes(
            file_format.METADATA.pack(file_format.FORMAT, version, 3, version)
        )
    return directory


CLOSED_UNTIL = 9
ALL, SEGMENT_1, SEGMENT_2, SEGMENT_3 = 13, *(f"{i:016d}-{i + 2:016d}" for i in (1, 4, 7))


@pytest.mark.parametrize(
    ("name", "left"),
    [  # The last index that is left of 13, if the file is emptied, cut in half, has 512 zero bytes, or is deleted.
        ("snapshot-1-8-77", (ALL, ALL, ALL, ALL)),
        ("snapshot-1-8-77.meta", (ALL, ALL, ALL, ALL)),
        ("snapshot-1-4-77", (ALL, ALL, ALL, ALL)),
        ("snapshot-1-4-77.meta", (ALL, ALL, ALL, ALL)),
        (SEGMENT_1, (ALL, ALL, ALL, ALL)),
        (SEGMENT_2, (ALL, ALL, ALL, ALL)),
        (SEGMENT_3, (8, 8, 8, 8)),
        ("open-1", (9, 10, 10, None)),
        ("open-2", (12, ALL, ALL, 12)),
        ("metadata1", (ALL, ALL, ALL, ALL)),
        ("metadata2", (ALL, ALL, ALL, ALL)),
    ],
)
def test_cut_keeps_every_readable_entry_of_a_damaged_log(whole: Path, tmp_path: Path, name: str, left: tuple):
    for damage, index in zip(DAMAGES, left, strict=True):
        if index is None:
            continue  # Nothing tells that this segment ever existed: open ones have no indexes.
        directory = shutil.copytree(whole, tmp_path / damage.__name__)
        damage(directory / name)
        told = disk_log.read(directory, CLOSED_UNTIL)
        assert (damage, told.index) == (damage, index)
        if index != ALL and name != "open-2":  # The newest open segment may have been empty.
            assert (damage, told.complete) == (damage, False)
            assert name in told.damage or "entries 7 to 9 are missing" in told.damage

        kept = disk_log.cut(directory, CLOSED_UNTIL)

        assert (kept.term, kept.index, kept.damage) == (told.term, told.index, "")
        assert disk_log.read(directory) == kept
        assert disk_log.hazard(directory) == ""
        assert disk_log.stored_term(directory) == 3


def test_hazard_names_damage_that_libdqlite_crashes_on_or_ignores(whole: Path, tmp_path: Path):
    def hazard(damage, *names: str) -> str:
        directory = shutil.copytree(whole, tmp_path / f"{len(file_format.names(tmp_path))}")
        for name in names:
            damage(directory / name)
        return disk_log.hazard(directory)

    assert hazard(deleted, "snapshot-1-4-77") == ""
    assert "term" in hazard(emptied, "metadata1", "metadata2")
    assert "term" in hazard(deleted, "metadata1", "metadata2")
    assert hazard(emptied, "metadata1") == ""
    assert hazard(zeroed, "metadata1") == "metadata1 is damaged"
    assert hazard(halved, "snapshot-1-8-77") == "snapshot-1-8-77 is truncated"
    assert hazard(emptied, "open-1") == "open-1 is empty"
    assert "open-1 is damaged" in hazard(halved, "open-1")
    assert "before open-1" in hazard(deleted, *(n for n in file_format.names(whole) if n[0] in "0s"))


def test_cut_restores_the_term_from_the_log_without_metadata(whole: Path, tmp_path: Path):
    directory = shutil.copytree(whole, tmp_path / "log")
    for name in file_format.METADATA_NAMES:
        emptied(directory / name)
    assert disk_log.metadata_damage(directory)

    disk_log.cut(directory)

    assert (disk_log.metadata_damage(directory), disk_log.stored_term(directory)) == (None, 3)


def test_open_segments_short_of_the_snapshot_mean_missing_entries():
    written = Segment("open-2", terms=(1,), end=99)
    kept = salvage.choose([Snapshot("s", 1, 100)], [Segment("c", 1, 50, (1,) * 50, 99)], [written])

    assert (kept.index, kept.complete, kept.damage) == (100, False, "entries between c and open-2 are missing")


def test_rewritten_shorter_segment_replaces_the_old_one():
    segments = [Segment("new", 1, 2, (1, 1), 9), Segment("old", 1, 4, (1,) * 4, 9), Segment("next", 3, 5, (2,) * 3, 9)]

    assert [s.name for s in salvage.choose([], segments, []).segments] == ["new", "next"]
