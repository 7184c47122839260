"""Members that libdqlite alone would leave behind for ever. The tests take snapshots after few transactions."""

from __future__ import annotations

import itertools
import time

import pytest

from dbaccessor.dqlite.raft.fileformat import Listing
from loopback import Cluster
from offline import insert, rows

SNAPSHOT_AFTER = "dbaccessor.dqlite.node._SNAPSHOT_AFTER"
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
