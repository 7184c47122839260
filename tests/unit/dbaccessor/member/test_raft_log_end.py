"""`LogEnd` reports the end of the local log only while the log is not changing, and only if the end is certain."""

from __future__ import annotations

import asyncio
import dataclasses
from pathlib import Path

import msgspec
import pytest

from dbaccessor.dqlite.raft import file_format
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.member.raft_log_end import UNKNOWN, End, LogEnd
from samples.situations import E2, ME


def segment(directory: Path, *terms: int) -> Path:
    """A segment with one batch for each of these terms."""
    content = file_format.WORD.pack(file_format.FORMAT)
    for term in terms:
        head, data = file_format.WORD.pack(1) + file_format.ENTRY.pack(term, 1, 8), b"\x07" * 8
        content += file_format.CHECKSUMS.pack(file_format.checksum([head]), file_format.checksum([data])) + head + data
    path = directory / f"{1:016d}-{len(terms):016d}"
    path.write_bytes(content)
    return path


async def poll(
    end: LogEnd, *, running: bool = False, role: str = "voter", silent_seconds: float = 0.0, hold_seconds: float = 0.0
) -> End:
    await end.poll(ME, role, silent_seconds=silent_seconds if running else None, hold_seconds=hold_seconds)
    return end.of(ME, running=running)


def test_running_node_reports_its_log_end_after_a_leaderless_hold(tmp_path: Path):
    segment(tmp_path, 1, 1, 2)

    async def story() -> None:
        end = LogEnd(tmp_path)
        assert await poll(end, running=True, silent_seconds=2.9, hold_seconds=3.0) == UNKNOWN
        assert await poll(end, running=True, silent_seconds=3.0, hold_seconds=3.0) == End(LastEntry(2, 3))
        assert await poll(end, running=True, silent_seconds=0.0, hold_seconds=3.0) == UNKNOWN

    asyncio.run(story())


def test_stopped_node_reports_its_log_end_after_the_hold(tmp_path: Path):
    segment(tmp_path, 1, 1, 2)

    async def story() -> None:
        end = LogEnd(tmp_path)
        assert await poll(end, hold_seconds=1000.0) == UNKNOWN
        assert await poll(end) == End(LastEntry(2, 3))
        assert await poll(end, running=True) == End(LastEntry(2, 3))
        assert await poll(end, hold_seconds=1000.0) == UNKNOWN, "it ran meanwhile"

    asyncio.run(story())


def test_a_stopped_nodes_log_is_read_once(tmp_path: Path):
    path = segment(tmp_path, 1)

    async def story() -> None:
        end = LogEnd(tmp_path)
        assert await poll(end) == End(LastEntry(1, 1))
        path.unlink()
        assert await poll(end) == End(LastEntry(1, 1))

    asyncio.run(story())


def test_log_end_of_a_damaged_log_is_unknown(tmp_path: Path):
    path = segment(tmp_path, 1, 1, 2)
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)

    end = asyncio.run(_one_look(tmp_path, "spare"))

    assert dataclasses.replace(end, damage="") == UNKNOWN
    assert "is damaged after entry 1" in end.damage


@pytest.mark.parametrize("running", [False, True])
def test_log_end_of_an_unknown_format_is_unknown_not_empty(tmp_path: Path, running: bool):
    (tmp_path / "open-1").write_bytes(file_format.WORD.pack(2) + bytes(64))

    assert asyncio.run(_one_look(tmp_path, "spare", running=running)) == UNKNOWN


def test_log_end_of_an_unreadable_disk_is_unknown(tmp_path: Path):
    (tmp_path / f"{1:016d}-{3:016d}").mkdir()

    assert asyncio.run(_one_look(tmp_path, "spare")) == UNKNOWN


def test_a_log_that_could_not_be_read_is_read_again_after_another_hold(tmp_path: Path):
    in_the_way = tmp_path / f"{1:016d}-{3:016d}"
    in_the_way.mkdir()

    async def story() -> None:
        end = LogEnd(tmp_path)
        assert await poll(end) == UNKNOWN
        in_the_way.rmdir()
        segment(tmp_path, 1, 1, 2)
        assert await poll(end, hold_seconds=1000.0) == UNKNOWN
        assert await poll(end) == End(LastEntry(2, 3))

    asyncio.run(story())


@pytest.mark.parametrize(("role", "empty"), [("voter", False), ("spare", True), ("", True)])
@pytest.mark.parametrize("running", [False, True])
def test_empty_log_is_reported_only_for_a_non_voter(tmp_path: Path, running: bool, role: str, empty: bool):
    async def story() -> None:
        assert await poll(LogEnd(tmp_path), running=running, role=role) == End(empty=empty)

    asyncio.run(story())


def test_log_end_applies_only_to_the_polled_identity_and_state(tmp_path: Path):
    segment(tmp_path, 1)

    async def story() -> None:
        end = LogEnd(tmp_path)
        assert await poll(end) == End(LastEntry(1, 1))
        assert end.of(ME, running=True) == UNKNOWN
        assert end.of(msgspec.structs.replace(ME, epoch=E2), running=False) == UNKNOWN
        assert end.of(None, running=False) == UNKNOWN

    asyncio.run(story())


async def _one_look(directory: Path, role: str, *, running: bool = False) -> End:
    return await poll(LogEnd(directory), role=role, running=running)
