"""Members that would never catch up with libdqlite alone. The tests take snapshots after only a few transactions."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import resource
import signal
import time

import pytest

from clusters.loopback import Cluster
from clusters.offline import database, insert, rows
from clusters.rows import retry_transaction
from dbaccessor.dqlite.raft.file_format import Listing

PACE = "dbaccessor.dqlite.raft.snapshot_pace"
SNAPSHOT_AFTER = f"{PACE}.MIN_ENTRIES"
PERSIST = "dbaccessor.timing.Timing.__init__.persist_seconds"
# libdqlite gives up its queued messages when its second attempt to connect fails, a second after the first.
FAILED_SEND_SECONDS = 1.5


def snapshot(cluster: Cluster, n: int) -> int:
    return Listing.of(cluster.state_dir(n) / "dqlite").snapshot[1]


class Writer:
    """Writes the rows 0, 1, 2 and so on. `written` has the acknowledged ones."""

    def __init__(self, cluster: Cluster) -> None:
        self.written: list[int] = []
        self._cluster = cluster
        self._values = itertools.count()

    def until(self, fact, what: str, among=range(3)) -> None:
        def writes() -> bool:
            values = list(itertools.islice(self._values, 10))
            insert(self._cluster, among, values)
            self.written += values
            return fact()

        self._cluster.wait(writes, what, 30)


def add(cluster: Cluster, n: int) -> None:
    cluster.configure(range(n + 1))
    cluster.start(n)
    cluster.wait(
        lambda: cluster.serving(n) and cluster.roles(n).get(n) == ("voter" if n < 3 else "stand-by"), "it joins"
    )


def lead(cluster: Cluster, n: int) -> None:
    def leads() -> bool:
        cluster.request(n, "POST", "/switchover", 10, {"to": str(n)})
        return cluster.leader(n) == n

    cluster.wait(leads, f"{n} leads")


@pytest.mark.parametrize("next_leader_has", [pytest.param("an older snapshot", marks=pytest.mark.long), "no snapshot"])
def test_member_that_began_with_a_snapshot_follows_a_leader_that_it_has_missed(cluster: Cluster, next_leader_has: str):
    writer = Writer(cluster)
    cluster.constants = {SNAPSHOT_AFTER: 64, PERSIST: 0}
    cluster.form(1)
    del cluster.constants[SNAPSHOT_AFTER]
    if next_leader_has == "an older snapshot":
        writer.until(lambda: snapshot(cluster, 0), "a snapshot", [0])
    add(cluster, 1)
    writer.until(lambda: snapshot(cluster, 0) > snapshot(cluster, 1), "a newer snapshot", [0, 1])
    add(cluster, 2)
    assert snapshot(cluster, 2) > snapshot(cluster, 1)
    assert bool(snapshot(cluster, 1)) == (next_leader_has == "an older snapshot")
    cluster.kill(2)
    lead(cluster, 1)
    failed_at = time.monotonic() + FAILED_SEND_SECONDS
    writer.until(lambda: time.monotonic() > failed_at, "a send has failed", [0, 1])

    cluster.start(2)

    cluster.wait(lambda: not cluster.alive(2) or cluster.serving(2), "it is back")
    cluster.kill(0)
    writer.until(lambda: True, "the leader commits with the new member", [1, 2])
    assert cluster.alive(2)
    assert cluster.leader(2) == 1, "only a new election has helped"
    assert rows(cluster, [1, 2]) == writer.written


def shown(cluster: Cluster, n: int) -> dict:
    """Return member n's entry in controller 0's status."""
    members = (cluster.status(0).get("cluster") or {"members": []})["members"]
    return next((m for m in members if m["controller-id"] == str(n)), {"problem": "", "lag": None})


def is_current(cluster: Cluster, n: int) -> bool:
    found = shown(cluster, n)
    return found["lag"] == 0 and not found["problem"] and cluster.status(0)["cluster"]["health"] == "healthy"


@pytest.mark.long
@pytest.mark.parametrize("role", ["stand-by", "voter"])
def test_member_whose_raft_has_stopped_reports_it_and_restarts(cluster: Cluster, role: str):
    cluster.constants = {"dbaccessor.timing._MUTE_SECONDS": 1}
    cluster.form(4)
    n = next(n for n, has in cluster.roles(0).items() if has == role and n not in (0, cluster.leader(0)))
    heir = next(m for m, has in cluster.roles(0).items() if has == "voter" and m not in (n, cluster.leader(0)))
    before = shown(cluster, n)["dqlite-id"]
    # Raft stops in a node that cannot write a new term.
    files = [cluster.state_dir(n) / "dqlite" / name for name in ("metadata1", "metadata2")]
    kept = {file: file.read_bytes() for file in files if file.exists()}
    for file in files:
        file.unlink(missing_ok=True)
        file.mkdir()

    lead(cluster, heir)

    cause = "failed: persist metadata"
    cluster.wait(lambda: cause in shown(cluster, n)["problem"], "the cause is named")
    cluster.freeze(n)
    for file in files:
        file.rmdir()
    for file, content in kept.items():
        file.write_bytes(content)
    cluster.signal(n, signal.SIGCONT)
    insert(cluster, range(4), [1])
    cluster.wait(lambda: is_current(cluster, n), "it has caught up")
    assert shown(cluster, n)["dqlite-id"] == before


@pytest.mark.long
def test_member_that_cannot_install_a_snapshot_reports_it_and_catches_up_later(cluster: Cluster):
    async def fill() -> None:
        with contextlib.closing(database(cluster, [0])) as where:
            await retry_transaction(where, lambda tx: tx.execute("CREATE TABLE large AS SELECT randomblob(12000000)"))

    writer = Writer(cluster)
    cluster.constants = {SNAPSHOT_AFTER: 64}
    cluster.form(1)
    asyncio.run(fill())
    small = snapshot(cluster, 0)
    writer.until(lambda: snapshot(cluster, 0) > small, "a large snapshot", [0])
    cluster.start(1)
    # There is room for a segment of the log, but not for the snapshot.
    resource.prlimit(cluster.pid(1), resource.RLIMIT_FSIZE, (9 << 20, resource.RLIM_INFINITY))

    cluster.configure([0, 1])

    cause = "failed: install snapshot"
    cluster.wait(lambda: cause in (cluster.root / "1.log").read_text(), "the cause is named")
    resource.prlimit(cluster.pid(1), resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    cluster.wait(lambda: cluster.role_counts(0)[0] == 2 and is_current(cluster, 1), "it has caught up", 90)
    lead(cluster, 1)
    assert rows(cluster, [0, 1]) == writer.written


def test_few_large_transactions_lead_to_snapshots_and_a_short_log(cluster: Cluster):
    def first_index() -> int:
        return Listing.of(cluster.state_dir(0) / "dqlite").closed[0][0]

    async def rewrite_until_trimmed() -> int:
        with contextlib.closing(database(cluster, [0])) as where:
            await retry_transaction(where, lambda tx: tx.execute("CREATE TABLE t AS SELECT 0 n, x'' value"))
            for n in range(1, 300):
                change = f"UPDATE t SET n = {n}, value = randomblob(1000000)"
                await retry_transaction(where, lambda tx, change=change: tx.execute(change))
                if snapshot(cluster, 0) and first_index() > 30:
                    return n
        raise AssertionError("the log keeps 300 MB for a database of 1 MB")

    cluster.constants = {f"{PACE}.MIN_BYTES": 4 << 20, f"{PACE}.MIN_KEPT_BYTES": 8 << 20}
    cluster.form(1)

    last = asyncio.run(rewrite_until_trimmed())

    cluster.kill(0)
    cluster.start(0)
    assert rows(cluster, [0]) == [last]
