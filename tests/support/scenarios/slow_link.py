"""Scenarios in which a Raft message takes several election timeouts to arrive. Run them in a network namespace.

All members share the loopback interface, just as the followers share the uplink of a real leader.
"""

import contextlib
import math
import operator
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dbaccessor
from clusters import served_members
from clusters.loopback import Cluster
from dbaccessor import timing
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.file_format import Listing
from injection import freezing

MIB = 1 << 20
INSERT_MIB = """WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 16 * ?)
INSERT INTO t (content) SELECT randomblob(65000) FROM n"""


def limit_rate(mbit):
    limit = ["rate", f"{mbit}mbit", "burst", f"{max(128, mbit)}kb", "latency", "50ms"]
    subprocess.run(["tc", "qdisc", "replace", "dev", "lo", "root", "tbf", *limit], check=True)


def transferred_bytes():
    (line,) = [line for line in Path("/proc/net/dev").read_text().splitlines() if line.strip().startswith("lo:")]
    return int(line.partition(":")[2].split()[0])


def wait_until(condition, what):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.01)


def wait_for_transfer(mib):
    start = transferred_bytes()
    wait_until(lambda: transferred_bytes() > start + mib * MIB, "the transfer to begin")


def data_directory(root):
    return next(root.rglob("metadata1")).parent


def term(root):
    return max(disk_log.stored_term(file.parent) or 0 for file in root.rglob("metadata1"))


@contextlib.contextmanager
def three_members(root):
    """Yield the members, the leader's number and a connection with default settings."""
    with served_members.Served(root, log=root / "log") as members, contextlib.ExitStack() as stack:
        stack.callback(lambda: print((root / "log").read_text()))
        stack.callback(dbaccessor.close_all)
        db = dbaccessor.connect(**members.outside, autocommit=True)
        db.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, content BLOB)")
        yield members, members.leader(), db


def large_entry(root, mib, mbit):
    with three_members(root) as (_, leader, db), ThreadPoolExecutor(1) as pool:
        limit_rate(mbit)
        first_term = term(root)
        insert = pool.submit(db.execute, INSERT_MIB, [mib])
        reported_states = set()
        while not insert.done():
            cluster = served_members.status(root / str(leader)).get("cluster") or {}
            reported_states.add("stalled" if cluster.get("stall") else cluster.get("health"))
            time.sleep(0.2)
        insert.result()

        db.execute("INSERT INTO t (content) VALUES ('next')")
        assert db.execute("SELECT count(*) FROM t").scalar() == 16 * mib + 1
        assert term(root) == first_term
        print("health:", *sorted(map(str, reported_states)))


def catching_up(root, needs_snapshot):
    """The leader's only remaining follower needs several seconds to receive what it has missed."""
    with three_members(root) as (members, leader, db):
        lagging, other = {0, 1, 2} - {leader}
        members.stop(lagging)
        last_index = disk_log.last_entry_on_disk(data_directory(root / str(lagging))).index
        for _ in range(12):
            db.execute(INSERT_MIB, [1])

        def is_trimmed():
            db.execute("UPDATE t SET content = randomblob(65000)")
            return Listing.of(data_directory(root / str(leader))).closed[0][0] > last_index + 1

        if needs_snapshot:
            wait_until(is_trimmed, "the leader to trim its log")
        limit_rate(25)
        first_term = term(root)
        members.start(lagging)
        wait_for_transfer(1)
        members.kill(other)
        killed_at = time.monotonic()

        db.execute("INSERT INTO t (content) VALUES ('next')")

        assert time.monotonic() - killed_at > timing.for_latency().election_seconds, "the transfer was too short"
        assert db.execute("SELECT count(*) FROM t").scalar() == 16 * 12 + 1
        assert term(root) == first_term


def lost_leader(root, is_frozen):
    """The leader fails in the middle of a message that the followers have reported as in progress."""
    with three_members(root) as (members, leader, db), ThreadPoolExecutor(1) as pool:
        followers = [root / str(n) for n in {0, 1, 2} - {leader}]
        limit_rate(100)
        first_term = term(root)
        insert = pool.submit(db.execute, INSERT_MIB, [64])
        wait_for_transfer(24)
        assert term(root) == first_term
        assert not insert.done()

        if is_frozen:
            freezing.freeze(members._processes[leader])
        else:
            members.kill(leader)
        failed_at = time.monotonic()
        wait_until(lambda: all(term(follower) > first_term for follower in followers), "an election")
        seconds = time.monotonic() - failed_at

        print(f"election after {seconds:.2f} s")
        assert seconds < timing.for_latency().election_seconds
        limit_rate(10_000)
        with contextlib.suppress(dbaccessor.dbapi.OperationalError):
            insert.result()
        # The client may have repeated the statement. The first attempt must have left nothing behind.
        expected_rows = 0 if insert.exception() else 16 * 64
        assert db.execute("SELECT count(*) FROM t").scalar() == expected_rows


def leases_of_controllers(root, mib, mbit):
    """Print how long another database's writer waits during a large transaction, and the members' peak memory."""

    def count(metric):
        lines = [line for n in range(3) for line in cluster.metrics(n).splitlines() if not line.startswith("#")]
        return sum(float(line.split()[-1]) for line in lines if metric in line)

    def commit(db):
        db.execute(INSERT_MIB, [mib])
        started_at = time.monotonic()
        db.commit()
        return time.monotonic() - started_at

    renewed, lost = 'lease_renewals_total{result="done"}', "lease_losses_total"
    with Cluster(root) as cluster, ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        cluster.metrics_port = 17667
        cluster.form(3)
        cluster.configure(range(3))
        cluster.settled(3)
        wait_until(lambda: count(renewed), "a lease")
        addresses = [cluster.address(n) for n in range(3)]
        for name in (names := ("app-large", "app-other")):
            cluster.add_application(name)
        large, other = (dbaccessor.connect(members=addresses, database=name) for name in names)
        for db in (large, other):
            db.executescript("CREATE TABLE t (id INTEGER PRIMARY KEY, content BLOB)")
        limit_rate(mbit)
        first_term, losses = term(root), count(lost)
        idle_mib = [anonymous_mib(cluster.pid(n)) for n in range(3)]

        transaction = pool.submit(commit, large)
        waits = []
        peak_mib = idle_mib
        renewals = math.inf
        while not transaction.done() or count(renewed) <= renewals + 6:
            started_at = time.monotonic()
            other.execute("REPLACE INTO t VALUES (1, ?)", [len(waits)])
            other.commit()
            waits.append(time.monotonic() - started_at)
            peak_mib = [max(peak_mib[n], anonymous_mib(cluster.pid(n))) for n in range(3)]
            if transaction.done():
                renewals = min(renewals, count(renewed))
            time.sleep(0.05)

        print(f"{mib} MiB at {mbit} Mbit/s: the commit took {transaction.result():.1f} s")
        print(f"the longest wait of another writer was {max(waits):.2f} s")
        print("extra memory at the peak, in MiB:", sorted(map(operator.sub, peak_mib, idle_mib)))
        assert large.execute("SELECT count(*) FROM t").scalar() == 16 * mib
        assert (term(root), count(lost)) == (first_term, losses)


def anonymous_mib(pid):
    """Return the memory of a process without its mapped files, which the kernel can reclaim."""
    return int(re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


def main():
    name, root, *numbers = sys.argv[1:]
    subprocess.run(["ip", "link", "set", "lo", "mtu", "1500"], check=True)
    globals()[name](Path(root), *map(int, numbers))
