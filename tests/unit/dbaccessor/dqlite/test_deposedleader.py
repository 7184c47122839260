"""When a deposed leader may hold what it gave up, by what was seen while it led."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import cast

import pytest

from dbaccessor.dqlite.workarounds import deposedleader
from dbaccessor.dqlite.workarounds.deposedleader import GivenUp
from dbaccessor.dqlite.workarounds.wallength import WalIndexes
from walheader import header


class Process:
    """What is seen of it, and its clock."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now, self.length, self.written = 100.0, 0, 0
        self.files: dict[int, tuple[int, int]] = {}
        self.opened: list[int | None] = []
        self.given_up = GivenUp(cast(WalIndexes, self))
        monkeypatch.setattr(deposedleader.time, "monotonic", lambda: self.now)
        monkeypatch.setattr(deposedleader, "_written_bytes", lambda: self.written)

    def frames(self) -> int | None:
        return self.length

    def newcomers(self, _earlier: object) -> list[int | None]:
        return self.opened

    def look(self, length: int | None, seconds: float = 0.25) -> None:
        self.now += seconds
        self.length = length
        self.given_up.look()


@pytest.fixture
def process(monkeypatch: pytest.MonkeyPatch) -> Process:
    return Process(monkeypatch)


def test_a_short_log_and_little_written_hold_nothing(process: Process):
    for length in (0, 100, 499):
        process.look(length)
    process.written += (1 << 20) - 1

    assert not process.given_up.may_hold_dropped_transaction()


@pytest.mark.parametrize("length", [500, None])
def test_a_long_log_may_and_so_may_one_that_cannot_be_seen(process: Process, length: int | None):
    process.look(10)
    process.look(length)
    process.look(10)

    assert process.given_up.may_hold_dropped_transaction()


@pytest.mark.parametrize(("opened", "may"), [([499], False), ([3, 500], True), ([None], True)])
def test_a_log_that_was_opened_since_the_looks_is_looked_at(process: Process, opened: list[int | None], may: bool):
    process.look(10)
    process.opened = opened

    assert process.given_up.may_hold_dropped_transaction() is may


@pytest.mark.parametrize(("length", "may"), [(499, False), (500, True), (None, True)])
def test_a_file_that_was_made_since_the_last_look_counts_at_once(
    monkeypatch: pytest.MonkeyPatch, length: int | None, may: bool
):
    """Files are listed every few seconds only, once one is known."""
    monkeypatch.setattr(deposedleader, "_written_bytes", lambda: 0)
    given_up = GivenUp(WalIndexes())
    files = [os.memfd_create("dqlite-shm")]
    try:
        os.pwrite(files[0], header(10) * 2, 0)
        given_up.look()
        assert not given_up.may_hold_dropped_transaction()
        files.append(os.memfd_create("dqlite-shm"))
        os.pwrite(files[1], b"" if length is None else header(length) * 2, 0)

        assert given_up.may_hold_dropped_transaction() is may
    finally:
        for fd in files:
            os.close(fd)


def test_much_that_was_written_may_be_one_transaction(process: Process):
    process.look(10)
    process.written += 1 << 20

    assert process.given_up.may_hold_dropped_transaction()


def test_what_was_long_ago_does_not_count(process: Process):
    process.look(900)
    process.written += 10 << 20
    for _ in range(7):
        process.look(10)

    assert not process.given_up.may_hold_dropped_transaction()


def test_without_a_look_nobody_knows(process: Process):
    assert process.given_up.may_hold_dropped_transaction()


def test_where_nothing_counts_what_is_written_anything_may_have_been(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    monkeypatch.setattr(deposedleader, "_IO", str(tmp_path / "missing"))
    indexes = WalIndexes()
    monkeypatch.setattr(indexes, "frames", lambda: 10)
    given_up = GivenUp(indexes)

    given_up.look()

    assert given_up.may_hold_dropped_transaction()


def test_what_this_process_writes_is_counted(tmp_path: Path):
    kind = subprocess.run(
        ["stat", "-f", "-c", "%T", tmp_path], capture_output=True, check=True, text=True
    ).stdout.strip()
    if kind in ("tmpfs", "ramfs"):
        pytest.skip(f"what is written to {kind} reaches no disk and is not counted")
    before = deposedleader._written_bytes()
    if before is None:
        pytest.skip(f"{deposedleader._IO} is not there, or not for us to read")

    with (tmp_path / "file").open("wb") as file:
        file.write(bytes(1 << 16))
        file.flush()
        os.fsync(file.fileno())

    after = deposedleader._written_bytes()
    assert after is not None
    assert after >= before + (1 << 16)
