"""`SnapshotWriting`: which files are flushed to disk while the node still writes them."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from dbaccessor.dqlite.workarounds.snapshot_writing import SnapshotWriting
from dbaccessor.support import files


def test_large_unfinished_snapshot_is_flushed_while_it_grows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    for name, size in {"tmp-large": 9 << 20, "tmp-small": 100, "snapshot-1-1024-5": 9 << 20}.items():
        with (tmp_path / name).open("wb") as file:
            file.truncate(size)
    written: list[str] = []
    monkeypatch.setattr(files, "begin_writing", lambda fd: written.append(Path(f"/proc/self/fd/{fd}").readlink().name))

    async def inside() -> None:
        running = asyncio.create_task(SnapshotWriting(tmp_path).run())
        async with asyncio.timeout(5):
            while not written:
                await asyncio.sleep(0.01)
        running.cancel()

    asyncio.run(inside())

    assert written == ["tmp-large"]
