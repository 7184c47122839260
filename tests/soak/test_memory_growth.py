"""With constant data, a controller's memory levels off, however many writes, connections and job runs it has served."""

import asyncio
import contextlib
import os
import re
from pathlib import Path

import pytest

from clusters import api_cluster, hactl
from clusters.loopback import Cluster
from controller.api.dial import PeerError
from dbaccessor import errors
from dbaccessor.state.identity import controller_of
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
    """Run idempotent statements, again after an election. Return the controller that led."""
    deadline = asyncio.get_running_loop().time() + 120
    async with asyncio.timeout_at(deadline):
        while True:
            with contextlib.suppress(errors.NotReady, errors.NotLeader, errors.Indefinite):
                async with await cluster.connector(0, 1, 2).to_leader(deadline=deadline) as connection:
                    await connection.open_database(database)
                    for sql in statements:
                        await connection.execute(sql, deadline_seconds=30)
                    return int(controller_of(connection.name))
            await asyncio.sleep(0.2)


async def visit(cluster, number, registration):
    """Connect to a controller's API, which may be down during an election, and request its status."""
    async with asyncio.timeout(120):
        while True:
            with contextlib.suppress(OSError, EOFError, PeerError):
                async with await api_cluster.dial(cluster, number, registration.ca_cert):
                    if await asyncio.to_thread(cluster.status, number):
                        return
            await asyncio.sleep(0.2)


async def write(cluster, registration, count):
    """Send `count` writes, and return the controllers that led.

    Each new database connection comes with an API connection and a status request.
    """
    leaders = set()
    batches = iter(range(count // WRITES_PER_CONNECTION))

    async def run_writer(database):
        for batch in batches:
            statements = [f"REPLACE INTO t VALUES ({row}, randomblob(20))" for row in range(WRITES_PER_CONNECTION)]
            leaders.add(await execute(cluster, database, statements))
            await visit(cluster, batch % 3, registration)

    await asyncio.gather(*map(run_writer, DATABASES))
    return leaders


@pytest.mark.timeout(600 + WRITES / 200)
def test_controllers_memory_levels_off():
    with job_files.open_folder() as root, Cluster(root, block=68, tls=True) as cluster:
        # An election makes the comparison less exact, so tolerate a busy machine.
        cluster.settings = {"network-latency-ms": 300}
        api_cluster.form(cluster, 3)
        cluster.wait(lambda: all(cluster.status(n)["workers"]["ready"] for n in range(3)), "the workers are ready")
        hactl.ask(cluster.state_dir(0), "install-workers", str(job_files.wheel(root, "frequent", "1", JOB)))
        registration = api_cluster.opened(cluster, 0)
        for database in DATABASES:
            asyncio.run(execute(cluster, database, ["CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, body)"]))

        samples = []
        leaders = set()
        for number in range(1, SAMPLES + 1):
            leaders |= asyncio.run(write(cluster, registration, WRITES // SAMPLES))
            samples.append([resident_mib(cluster.pid(n)) for n in range(3)])
            print(f"after {number * WRITES // SAMPLES:,} writes: {samples[-1]} MiB", flush=True)
        (job,) = cluster.request(0, "POST", "/jobs", 25, {"name": "frequent"})[1]["jobs"]

    assert job["last-success"]
    early_peaks = [max(sizes) for sizes in zip(*samples[: SAMPLES // 2], strict=True)]
    for number, sizes in enumerate(zip(*samples, strict=True)):
        # A leader needs more memory, so a follower that is elected may grow to its predecessor's size.
        baseline = max(early_peaks[n] for n in leaders) if number in leaders else early_peaks[number]
        assert max(sizes[-SAMPLES // 4 :]) <= baseline + MAX_GROWTH_MIB, (sizes, leaders)
