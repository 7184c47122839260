"""Large values on slow networks are committed on the first attempt, and do not cause a leader change."""

from __future__ import annotations

from pathlib import Path

import pytest

from system import private_network

STORY = """
import asyncio, os, subprocess, sys
from pathlib import Path
from clusters.loopback import Cluster
from clusters.offline import database

folder, megabytes, mbits = Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3]

async def write(cluster):
    where, value = database(cluster, range(3)), os.urandom(megabytes * 10**6)
    await where.run(lambda tx: tx.execute("CREATE TABLE t (value BLOB)"))
    await where.run(lambda tx: tx.execute("INSERT INTO t VALUES (?)", (value,)), deadline_seconds=40)
    assert (await where.read("SELECT value FROM t", deadline_seconds=40)).rows == ((value,),)
    where.close()

# Both followers share the one interface, as they share that of the leader's machine.
limit = ["rate", f"{mbits}mbit", "burst", "512kb", "latency", "200ms"]
subprocess.run(["tc", "qdisc", "add", "dev", "lo", "root", "tbf", *limit], check=True)
with Cluster(folder, tls=True) as cluster:
    cluster.form(3)
    cluster.configure(range(3))
    cluster.settled(3)
    before = cluster.status(0)["leader-changes"]
    asyncio.run(write(cluster))
    assert cluster.status(0)["leader-changes"] == before
"""


@pytest.mark.long
@pytest.mark.parametrize(("megabytes", "mbits"), [(30, 1000), (8, 200)])
def test_a_large_value_is_committed_at_the_first_try(tmp_path: Path, megabytes: int, mbits: int):
    private_network.run_isolated(STORY, tmp_path, megabytes, mbits)
