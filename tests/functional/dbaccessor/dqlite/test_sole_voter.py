"""A sole voter sends no entry that it could lose, because it leads again in the same term after a restart."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import subprocess
import sys
from pathlib import Path

import pytest

from clusters import dqlite_nodes
from dbaccessor import errors
from dbaccessor.dqlite.protocol.connection import Role
from dbaccessor.dqlite.raft import disk_log, new_log
from injection import faulty_disk
from injection.faulty_disk import Fault, FaultyDisk
from plugins import library_version
from system import preloaded

pytestmark = [library_version.patched, pytest.mark.needs("cc")]


@pytest.mark.parametrize("role", [Role.VOTER, Role.SPARE], ids=["second voter", "one voter"])
def test_stand_by_gets_no_entry_whose_write_fails(tmp_path: Path, monkeypatch, role: Role):
    nodes = dqlite_nodes.Processes(tmp_path, 3)
    disk = FaultyDisk(faulty_disk.compile_library(tmp_path), nodes.directory(0))
    new_log.write(nodes.directory(0), nodes.ids[0], nodes.name(0))

    def start_on_disk(module, words, environment):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        return subprocess.Popen([sys.executable, "-m", module, *words], env=environment | disk.environment, **pipes)

    async def play() -> None:
        async with nodes.connect(0) as leader:
            for n in (1, 2):
                await dqlite_nodes.add(leader, nodes.ids[n], nodes.name(n))
                await dqlite_nodes.assign(leader, nodes.ids[n], Role.STANDBY)
            await nodes.wait_for_equal_logs()
            disk.begin(Fault("submit open-*", error=errno.EIO, delay_ms=300))
            with pytest.raises(errors.DbAccessorError):
                await dqlite_nodes.assign(leader, nodes.ids[2], role)

    with contextlib.closing(nodes):
        with monkeypatch.context() as patched:
            patched.setattr(preloaded, "converse", start_on_disk)
            nodes.start(0)
        nodes.start(1)
        nodes.start(2)
        asyncio.run(play())

    assert disk.hits
    assert disk_log.last_entry_on_disk(nodes.directory(1)) == disk_log.last_entry_on_disk(nodes.directory(0))
