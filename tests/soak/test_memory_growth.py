"""With constant data, a controller's memory levels off, however many writes, connections and job runs it has served."""

import asyncio
import os
import re
from pathlib import Path

import pytest

from clusters import api_cluster, hactl
from clusters.loopback import Cluster
from samples import job_files

WRITES = int(os.environ.get("HA_CONTROLLER_SOAK_WRITES", "1000000"))
SAMPLES = 20
# Each writer has its own database, so that Raft can batch their commits.
DATABASES = [f"soak-{number}" for number in range(16)]
WRITES_PER_CONNECTION = 125
# Resident memory rises and falls with each snapshot. This allows for that, but not for a leak of 20 bytes per write.
MAX_GROWTH_MIB = 8
JOB = """
    @job(every=3, schema="CREATE TABLE latest (id INTEGER PRIMARY KEY, slot)")
    def frequent(run):
        run.db.execute("REPLACE INTO latest VALUES (1, ?)", (str(run.slot),))
"""


def resident_mib(pid):
    return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


async def execute(cluster, database, statements):
    connection = await cluster.connector(0, 1, 2).to_leader(deadline=asyncio.get_running_loop().time() + 30)
    async with connection:
        await connection.open_database(database)
        for sql in statements:
            await connection.execute(sql, deadline_seconds=30)


async def write(cluster, registration, count):
    """Send `count` writes. Each new database connection comes with an API connection and a status request."""
    batches = iter(range(count // WRITES_PER_CONNECTION))

    async def run_writer(database):
        for batch in batches:
            rows = range(WRITES_PER_CONNECTION)
            await execute(cluster, database, [f"REPLACE INTO t VALUES ({row}, randomblob(20))" for row in rows])
            async with await api_cluster.dial(cluster, batch % 3, registration.ca_cert):
                assert await asyncio.to_thread(cluster.status, batch % 3)

    await asyncio.gather(*map(run_writer, DATABASES))


@pytest.mark.timeout(600 + WRITES / 200)
def test_controllers_memory_levels_off():
    with job_files.open_folder() as root, Cluster(root, block=68, tls=True) as cluster:
        # An election would only end the test, so tolerate a busy machine.
        cluster.settings = {"network-latency-ms": 300}
        api_cluster.form(cluster, 3)
        cluster.wait(lambda: all(cluster.status(n)["workers"]["ready"] for n in range(3)), "the workers are ready")
        hactl.ask(cluster.state_dir(0), "install-workers", str(job_files.wheel(root, "frequent", "1", JOB)))
        registration = api_cluster.opened(cluster, 0)
        for database in DATABASES:
            asyncio.run(execute(cluster, database, ["CREATE TABLE t (id INTEGER PRIMARY KEY, body)"]))

        samples = []
        for number in range(1, SAMPLES + 1):
            asyncio.run(write(cluster, registration, WRITES // SAMPLES))
            samples.append([resident_mib(cluster.pid(n)) for n in range(3)])
            print(f"after {number * WRITES // SAMPLES:,} writes: {samples[-1]} MiB", flush=True)
        (job,) = cluster.request(0, "POST", "/jobs", 25, {"name": "frequent"})[1]["jobs"]

    assert job["last-success"]
    for sizes in zip(*samples, strict=True):
        assert max(sizes[-SAMPLES // 4 :]) <= max(sizes[: SAMPLES // 2]) + MAX_GROWTH_MIB, sizes
