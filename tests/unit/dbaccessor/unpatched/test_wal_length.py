"""The header of a wal-index, as the library leaves it in a memory file of this process."""

from __future__ import annotations

import errno
import os
from collections import Counter
from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pytest

from dbaccessor.support import linux
from dbaccessor.unpatched import wal_length
from dbaccessor.unpatched.wal_length import WalIndexes
from samples.wal_header import header


@pytest.fixture
def files() -> Iterator[list[int]]:
    made = [linux.memfd_create("dqlite-shm") for _ in range(2)]
    yield made
    for fd in made:
        os.close(fd)


@pytest.fixture
def indexes(monkeypatch: pytest.MonkeyPatch) -> WalIndexes:
    monkeypatch.setattr(wal_length, "_LIST_SECONDS", 0.0)
    return WalIndexes()


def test_frames_is_none_without_a_wal_index(indexes: WalIndexes):
    assert indexes.frames() is None


def test_frames_is_that_of_the_longest_wal(files: list[int], indexes: WalIndexes):
    assert indexes.frames() is None  # No header is written yet.
    for fd, frames in zip(files, (17, 4200), strict=True):
        os.pwrite(fd, header(frames) * 2, 0)

    assert indexes.frames() == 4200


def test_only_active_wal_indexes_are_read_between_listings(files: list[int], monkeypatch: pytest.MonkeyPatch):
    indexes, clock, reads = WalIndexes(), [0.0], Counter[int]()

    def pread(fd: int, *rest: int, real: Callable[..., bytes] = os.pread) -> bytes:
        reads[fd] += 1
        return real(fd, *rest)

    monkeypatch.setattr(wal_length, "time", SimpleNamespace(monotonic=lambda: clock[0]))
    monkeypatch.setattr(os, "pread", pread)
    idle, busy = files
    os.pwrite(idle, header(100) * 2, 0)
    for tick in range(100):
        clock[0] = tick / 10
        os.pwrite(busy, header(tick) * 2, 0)
        if tick == 51:
            reads.clear()  # The files were listed twice by then.
        assert indexes.frames() == 100

    assert (reads[idle], reads[busy]) == (0, 49)
    os.pwrite(idle, header(200) * 2, 0)
    clock[0] = 10.0
    assert indexes.frames() == 200


@pytest.mark.parametrize(
    "content", [header(9) + header(8), header(9, version=1) * 2, b"\x01" + header(9)[1:] + header(9), header(9)]
)
def test_frames_is_none_for_an_inconsistent_header(files: list[int], indexes: WalIndexes, content: bytes):
    os.pwrite(files[0], content, 0)

    assert indexes.frames() is None


def test_new_wal_index_is_found_immediately_if_none_was_known():
    indexes = WalIndexes()
    for frames in (17, 18):
        # As after a restart of the node: the file is new, even if the descriptor has the same number.
        assert indexes.frames() is None
        fd = linux.memfd_create("dqlite-shm")
        try:
            os.pwrite(fd, header(frames) * 2, 0)
            assert indexes.frames() == frames
        finally:
            os.close(fd)


def test_descriptor_reused_for_another_file_is_ignored(files: list[int]):
    indexes = WalIndexes()
    os.pwrite(files[0], header(9) * 2, 0)
    assert indexes.frames() == 9

    other = linux.memfd_create("somebody-else")
    os.pwrite(other, header(5000) * 2, 0)
    os.dup2(other, files[0])
    os.close(other)

    assert indexes.frames() is None


def test_known_wal_indexes_are_read_without_a_free_descriptor(
    files: list[int], indexes: WalIndexes, monkeypatch: pytest.MonkeyPatch
):
    os.pwrite(files[0], header(9) * 2, 0)
    assert indexes.frames() == 9

    def none_left(path: str) -> list[str]:
        raise OSError(errno.EMFILE, "Too many open files", path)

    monkeypatch.setattr(os, "listdir", none_left)
    os.pwrite(files[0], header(10) * 2, 0)

    assert indexes.frames() == 10
