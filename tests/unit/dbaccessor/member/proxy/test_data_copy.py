"""A joining node fetches a member's data files: either everything that libdqlite needs, or nothing."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from clusters.proxy_pair import Controller
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.workarounds import data_copy
from samples import raft_logs


def fetch(pair: tuple[Controller, Controller], into: Path, min_bytes: int = 0) -> bool:
    zero, one = pair

    async def inside() -> bool:
        reader, writer = await zero.dialer.open_stream(one.name, "copy")
        try:
            return await data_copy.fetch(reader, into, lambda done, total: None, min_bytes=min_bytes)
        finally:
            writer.transport.abort()

    into.mkdir()
    return asyncio.run(inside())


@pytest.fixture
def source(tmp_path: Path, pair: tuple[Controller, Controller]) -> Path:
    """The data directory of controller 1: a snapshot up to entry 3, and segments from before and after it."""
    directory = pair[1].proxy._data_dir = tmp_path / "source"
    directory.mkdir()
    raft_logs.closed(directory, 1, 1, 1)
    raft_logs.closed(directory, 3, 1, 2)
    raft_logs.closed(directory, 5, 2)
    raft_logs.opened(directory, 1, 2)
    raft_logs.snapshot(directory, 1, 3)
    return directory


def test_a_copy_has_the_newest_snapshot_and_the_segments_after_it(
    tmp_path: Path, source: Path, pair: tuple[Controller, Controller]
):
    assert fetch(pair, tmp_path / "copy")

    names = ["snapshot-1-3-77", "snapshot-1-3-77.meta", f"{3:016d}-{4:016d}", f"{5:016d}-{5:016d}", "open-1"]
    copied = {path.name: path.read_bytes() for path in (tmp_path / "copy").iterdir()}
    assert copied == {name: (source / name).read_bytes() for name in names}
    assert disk_log.read(tmp_path / "copy") == disk_log.Log(term=2, index=6, first=3)


def test_copy_is_complete_although_the_node_deletes_old_segments(tmp_path: Path, source: Path):
    parts = data_copy.read(source)
    begun = next(parts)
    for path in [p for p in source.iterdir() if p.name != "open-1"]:
        path.unlink()
    (source / "open-1").rename(source / f"{6:016d}-{6:016d}")
    raft_logs.opened(source, 2, 3)

    names = [name for name, *_ in (begun, *parts)]

    segments = [f"{3:016d}-{4:016d}", f"{5:016d}-{5:016d}", f"{6:016d}-{6:016d}", "open-2"]
    assert names == ["snapshot-1-3-77.meta", "snapshot-1-3-77", *segments]


@pytest.mark.usefixtures("source")
def test_data_that_libdqlite_can_send_is_not_copied(tmp_path: Path, pair: tuple[Controller, Controller]):
    assert not fetch(pair, tmp_path / "copy", data_copy.MIN_BYTES)
    assert not list((tmp_path / "copy").iterdir())


@pytest.mark.parametrize(
    ("sent", "problem"),
    [
        (b"9\n9 open-1\n1234", "before the copy was complete"),
        (b"9\n4 open-1\n1234", "before the copy was complete"),
        (b"9\n4 ../identity.json\n1234\n", "not a Raft data file"),
        (b"many\n", "is not a valid size"),
    ],
)
def test_truncated_or_malformed_copy_raises_connection_error(tmp_path: Path, sent: bytes, problem: str):
    async def inside() -> None:
        reader = asyncio.StreamReader()
        reader.feed_data(sent)
        reader.feed_eof()
        await data_copy.fetch(reader, tmp_path, lambda done, total: None)

    with pytest.raises(ConnectionError, match=problem):
        asyncio.run(inside())
