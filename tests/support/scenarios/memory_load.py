"""Puts three members through rounds of every memory-intensive operation. Run by tests/soak/test_memory_soak.py.

The data is two tables of equal size, and a migration rewrites one of them. Each row counts its changes, so every write
can be retried after an error, and a lost write is detected.
"""

import asyncio
import contextlib
import itertools
import shutil
import signal
import sqlite3
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

import dbaccessor
from clusters.served_members import Served, status
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.instruments import Namespace
from dbaccessor.dbapi.exceptions import CommitInDoubt, Unavailable
from dbaccessor.standalone import settings
from injection import freezing
from system import memory_limit

DEADLINE_SECONDS = 300
# With the default, a busy machine does not replicate 100 MB within an election timeout.
LATENCY_MS = 250
TABLES = ("item", "archive")
COLUMNS = "(id INTEGER PRIMARY KEY, version, body)"
# A row fills one page. An ordinary write changes one part of a table.
ROW_BYTES = 4096
PART_ROWS = 488
FILL = f"""WITH RECURSIVE s(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s LIMIT {PART_ROWS})
REPLACE INTO {{table}} SELECT ? * {PART_ROWS} + i, 0, randomblob(4000) FROM s"""
# The pauses leave CPU time for other processes.
WRITE_PAUSE_SECONDS = 0.1
ROUND_PAUSE_SECONDS = 30


def wait(fact, what):
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not fact():
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.5)


def run(line):
    subprocess.run(line.split(), check=True)


class LimitedMembers(Served):
    """Members that each run in their own cgroup. `peaks_mib` holds the highest values that `take_peaks` has seen."""

    def __init__(self, root, cgroups):
        super().__init__(root, variables={"DBACCESSOR_NETWORK_LATENCY_MS": str(LATENCY_MS)})
        self.cgroups = cgroups
        self.peaks_mib = [0, 0, 0]

    def process(self, n):
        assert self._processes[n].poll() is None, f"member {n} has ended with {self._processes[n].returncode}"
        return self._processes[n]

    def start(self, n):
        super().start(n)
        memory_limit.enter(self.cgroups[n], self.process(n).pid)

    def take_peaks(self):
        """Return each member's peak since the last call."""
        peaks = [memory_limit.peak_mib(self.process(n).pid) for n in range(3)]
        for n in range(3):
            memory_limit.reset_peak(self.process(n).pid)
        self.peaks_mib = list(map(max, self.peaks_mib, peaks))
        return peaks

    def follower(self):
        return (self.leader() + 1) % 3

    def is_current(self, n):
        for member in range(3):
            self.process(member)  # This fails immediately if the member was killed.
        document = status(self.root / str(n))
        members = (document.get("cluster") or {}).get("members", ())
        return [(m["role"], m["lag"]) for m in members] == [("voter", 0)] * 3 and document["local-reads"]["on"]


class Load:
    """The workload. `versions` holds the acknowledged version of each part of each table."""

    def __init__(self, members, data_bytes):
        self.members = members
        self.part_count = data_bytes // (len(TABLES) * PART_ROWS * ROW_BYTES)
        self.versions = {table: [0] * self.part_count for table in TABLES}
        self.numbers = itertools.count()

    def commit(self, *statements, database="main"):
        def has_committed():
            try:
                db = dbaccessor.connect(**self.members.outside, database=database, wait_seconds=60)
                with contextlib.closing(db):
                    db.execute("BEGIN IMMEDIATE")
                    for sql, *parameters in statements:
                        db.execute(sql, parameters)
                    db.commit()
            except (Unavailable, CommitInDoubt) as error:
                print(f"  a write is repeated: {error}")
                return False
            return True

        wait(has_committed, statements[0][0])

    def create(self, table, part_count, database="main"):
        self.commit([f"CREATE TABLE IF NOT EXISTS {table} {COLUMNS}"], database=database)
        for part in range(part_count):
            self.commit([FILL.format(table=table), part], database=database)

    def change(self, table, parts):
        old = self.versions[table][parts.start]
        sql = f"UPDATE {table} SET version = version + 1 WHERE version = ? AND id >= ? AND id < ?"
        self.commit([sql, old, parts.start * PART_ROWS, parts.stop * PART_ROWS])
        for part in parts:
            self.versions[table][part] += 1

    def write(self, megabytes):
        for _ in range(megabytes * 1_000_000 // (PART_ROWS * ROW_BYTES)):
            part = next(self.numbers) % self.part_count
            self.change("archive", range(part, part + 1))
            time.sleep(WRITE_PAUSE_SECONDS)

    def migrate(self):
        self.change("item", range(self.part_count))

    def check(self, db):
        with contextlib.closing(db):
            for table, versions in self.versions.items():
                found = db.execute(f"SELECT id, version, length(body) FROM {table} ORDER BY id").fetchall()
                expected = [(n, versions[n // PART_ROWS], 4000) for n in range(self.part_count * PART_ROWS)]
                assert list(map(tuple, found)) == expected, f"{table} has lost a row or a change"

    def check_replicas(self):
        try:
            wait(lambda: all(map(self.members.is_current, range(3))), "all members have caught up")
        except AssertionError:
            for n in range(3):
                print(f"member {n}: {status(self.members.root / str(n))}")
            raise
        for n in range(3):
            self.check(dbaccessor.connect(self.members.root / str(n), wait_seconds=DEADLINE_SECONDS))


def fill(load):
    for table in TABLES:
        load.create(table, load.part_count)


def migrations(load):
    for _ in range(8):
        load.migrate()
    load.commit(
        [f"CREATE TABLE rebuilt {COLUMNS}"],
        ["INSERT INTO rebuilt SELECT * FROM item"],
        ["DROP TABLE item"],
        ["ALTER TABLE rebuilt RENAME TO item"],
    )


def slow_link(load):
    address = load.members.addresses[load.members.follower()]
    run("tc qdisc add dev lo root handle 1: htb")
    run("tc class add dev lo parent 1: classid 1:1 htb rate 8mbit quantum 65536")
    run(f"tc filter add dev lo parent 1: protocol ip u32 match ip dst {address}/32 flowid 1:1")
    load.write(megabytes=500)
    load.migrate()
    load.migrate()
    run("tc qdisc del dev lo root")


def frozen_follower(load):
    process = load.members.process(load.members.follower())
    freezing.freeze(process, DEADLINE_SECONDS)
    load.write(megabytes=150)
    load.migrate()
    process.send_signal(signal.SIGCONT)
    load.write(megabytes=20)


def join(load):
    """A follower loses its disk, and joins as a new node."""
    n = load.members.follower()
    load.members.kill(n)
    shutil.rmtree(load.members.root / str(n))
    load.members.start(n)
    load.write(megabytes=40)
    load.migrate()


def backup(load):
    n = load.members.leader()
    root = load.members.root
    command = [sys.executable, "-m", "dbaccessor"]
    # The command shares the leader's limit, as it would in its container.
    with subprocess.Popen([*command, "backup", root / str(n), root / "backup"], stdout=subprocess.DEVNULL) as process:
        memory_limit.enter(load.members.cgroups[n], process.pid)
    assert process.returncode == 0
    subprocess.run([*command, "export", root / "backup", root / "exported"], check=True, stdout=subprocess.DEVNULL)
    load.check(sqlite3.connect(root / "exported"))
    (root / "backup").unlink()
    (root / "exported").unlink()


def passing_databases(load):
    async def call(method, name):
        connector = settings.parse(load.members.root / "0", None, ()).connector()
        with (
            contextlib.closing(AsyncLeaderCheck(connector)) as leader_check,
            contextlib.closing(Databases(connector, leader_check, defaultdict(Namespace))) as databases,
        ):
            await method(databases, name, deadline_seconds=DEADLINE_SECONDS)

    for _ in range(5):
        name = f"passing-{next(load.numbers)}"
        asyncio.run(call(Databases.create, name))
        load.create("item", part_count=5, database=name)
        asyncio.run(call(Databases.delete, name))


def restart(load):
    """Restart a follower, which loads a log of large entries.

    The leader keeps running, so any leak accumulates there.
    """
    load.migrate()
    load.migrate()
    n = load.members.follower()
    load.members.take_peaks()
    load.members.kill(n)
    load.members.start(n)


def play(step, load):
    began = time.monotonic()
    step(load)
    load.check_replicas()
    peaks = load.members.take_peaks()
    print(f"{step.__name__}: {time.monotonic() - began:.0f} s, peaks of {peaks} MiB, {load.members.leader()} leads")


def main(root, data_bytes, limit_mib, seconds, *cgroups):
    # With loopback's own MTU, one packet would block a slow link for a whole heartbeat.
    run("ip link set lo up mtu 1500")
    ends = time.monotonic() + float(seconds)
    with LimitedMembers(Path(root), list(map(Path, cgroups))) as members:
        load = Load(members, int(data_bytes))
        try:
            play(fill, load)
            while True:
                for step in (migrations, slow_link, frozen_follower, join, backup, passing_databases, restart):
                    play(step, load)
                time.sleep(max(0, min(ROUND_PAUSE_SECONDS, ends - time.monotonic())))
                if time.monotonic() >= ends:
                    break
        finally:
            dbaccessor.close_all()
            for n, peak in enumerate(members.peaks_mib):
                print(f"member {n}: a peak of {peak} MiB, with a limit of {limit_mib} MiB")


if __name__ == "__main__":
    main(*sys.argv[1:])
