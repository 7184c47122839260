"""A sole voter sends no entry that it could lose, because it becomes leader again in the same term after a restart."""

from __future__ import annotations

import asyncio
import contextlib
import errno
from pathlib import Path

import pytest

from clusters import dqlite_nodes
from clusters.faulty_node import WithFaultyDisk
from dbaccessor import errors
from dbaccessor.dqlite.protocol.connection import Role
from dbaccessor.dqlite.raft import disk_log, new_log
from injection.faulty_disk import Fault

pytestmark = pytest.mark.needs("cc")


@pytest.mark.parametrize("role", [Role.VOTER, Role.SPARE], ids=["second voter", "one voter"])
def test_stand_by_gets_no_entry_whose_write_fails(tmp_path: Path, role: Role):
    nodes = WithFaultyDisk(tmp_path, 3)
    new_log.write(nodes.directory(0), nodes.ids[0], nodes.name(0))

    async def play() -> None:
        async with nodes.connect(0) as leader:
            for n in (1, 2):
                await dqlite_nodes.add(leader, nodes.ids[n], nodes.name(n))
                await dqlite_nodes.assign(leader, nodes.ids[n], Role.STANDBY)
            await nodes.wait_for_equal_logs()
            nodes.disk.begin(Fault("submit open-*", error=errno.EIO, delay_ms=300))
            with pytest.raises(errors.DbAccessorError):
                await dqlite_nodes.assign(leader, nodes.ids[2], role)

    with contextlib.closing(nodes):
        for n in range(3):
            nodes.start(n)
        asyncio.run(play())

    assert nodes.disk.hits
    assert disk_log.last_entry_on_disk(nodes.directory(1)) == disk_log.last_entry_on_disk(nodes.directory(0))
