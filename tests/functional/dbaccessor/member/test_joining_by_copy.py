"""Controllers whose data is too large for libdqlite to send. The tests lower the limits to a few bytes."""

from __future__ import annotations

import asyncio
import contextlib
import json

import pytest

from clusters.loopback import Cluster
from clusters.rows import database, read, retry_transaction, write

LEAST = "dbaccessor.dqlite.workarounds.data_copy.MIN_BYTES"
LARGEST = "dbaccessor.dqlite.raft.protocol.MAX_PAYLOAD"


def write_large_value(cluster: Cluster, *numbers: int) -> None:
    async def inside() -> None:
        with contextlib.closing(database(cluster, *numbers)) as where:
            await retry_transaction(where, lambda tx: tx.execute("CREATE TABLE large AS SELECT randomblob(1000000)"))

    asyncio.run(inside())


def dqlite_id(cluster: Cluster, n: int) -> int:
    return json.loads((cluster.state_dir(n) / "identity.json").read_text())["dqlite-id"]


def test_a_joining_controller_copies_the_leaders_data_before_its_node_starts(cluster: Cluster):
    cluster.constants[LEAST] = 1

    cluster.form(2)

    said = (cluster.root / "1.log").read_text()
    assert said.index("copied controller-0") < said.index("node controller-1")
    assert not (cluster.state_dir(1) / "dqlite.new").exists()


@pytest.mark.long
def test_member_with_unsendable_log_rejoins_with_a_copy(cluster: Cluster):
    cluster.constants[LEAST] = 1
    cluster.form(3)
    write(cluster, 0, 1, 2, value=7)
    away = next(n for n in range(3) if n != cluster.leader(0))
    before = dqlite_id(cluster, away)
    cluster.kill(away)
    write_large_value(cluster, *{0, 1, 2} - {away})

    cluster.constants[LARGEST] = 100_000
    cluster.start(away)

    cluster.wait(lambda: dqlite_id(cluster, away) != before, "it has a new id")
    # The leader tries to make the old node a voter, and changes no member before it gives that up after 50 s.
    cluster.wait(lambda: cluster.role_counts(away)[0] == 3 and cluster.serving(away), "it is a voter again", 90)
    assert read(cluster, 0, 1, 2) == [7]
    assert len(cluster.roles(0)) == 3
    assert not list(cluster.state_dir(away).glob("aside/*"))
