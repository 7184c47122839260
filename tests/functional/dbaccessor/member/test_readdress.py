"""An address change needs a new listener but no membership change: for one member or all, with or without a quorum."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from clusters.loopback import Cluster
from clusters.rows import database, read, write
from dbaccessor.client.aio.database import Database


def ids(cluster: Cluster, n: int) -> set[int]:
    return {member["dqlite-id"] for member in cluster.status(n)["cluster"]["members"]}


def listens(cluster: Cluster, seen_by: int, *numbers: int) -> bool:
    """Return whether this controller reports the others' current addresses, and all of them respond to it."""
    members = {int(m["controller-id"]): m for m in cluster.status(seen_by)["cluster"]["members"]}
    return all(members[n]["address"].startswith(cluster.address(n) + ":") and members[n]["answers"] for n in numbers)


def recorded(cluster: Cluster) -> dict[int, str]:
    """The addresses in the rows that the members write about themselves."""

    async def inside() -> dict[int, str]:
        with contextlib.closing(Database(cluster.connector(0, 1, 2), "controller")) as where:
            rows = (await where.read("SELECT controller_id, dqlite_bind_address FROM controller_node")).rows
        return {int(n): str(address) for n, address in rows}

    return asyncio.run(inside())


@pytest.mark.parametrize(
    "moved", [pytest.param((0,), marks=pytest.mark.long), pytest.param((1, 2), marks=pytest.mark.long), (0, 1, 2)]
)
def test_writes_continue_while_controllers_move(cluster: Cluster, moved: tuple[int, ...]):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=0)
    before = ids(cluster, 0)

    async def play() -> list[int]:
        where = database(cluster, 0, 1, 2)
        done: list[int] = []
        stop = asyncio.Event()

        async def keep_writing() -> None:
            while not stop.is_set():
                value = len(done) + 1

                async def insert(tx, value=value):
                    await tx.execute("INSERT INTO t (n) VALUES (?)", (value,))

                await where.run(insert, deadline_seconds=15)
                done.append(value)

        writer = asyncio.create_task(keep_writing())
        cluster.move(*moved)
        await asyncio.to_thread(cluster.configure, range(3))
        await asyncio.to_thread(cluster.wait, lambda: all(listens(cluster, n, 0, 1, 2) for n in range(3)), "all moved")
        seen = len(done)
        await asyncio.to_thread(cluster.wait, lambda: len(done) > seen + 5, "rows written afterwards")
        stop.set()
        await writer
        where.close()
        return done

    done = asyncio.run(play())
    assert read(cluster, 0, 1, 2) == [0, *done]
    assert ids(cluster, 0) == before
    assert cluster.epoch(0) == 1
    cluster.wait(lambda: recorded(cluster) == {n: cluster.address(n) for n in range(3)}, "the rows say so too")


@pytest.mark.long
def test_two_controllers_swap_their_addresses_and_keep_serving(cluster: Cluster):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=0)

    cluster.swap(1, 2)
    cluster.configure(range(3))

    cluster.wait(lambda: all(listens(cluster, n, 0, 1, 2) for n in range(3)), "both answer at their new addresses")
    write(cluster, 0, 1, 2, value=1)
    assert cluster.role_counts(0) == (3, 0, 0)


@pytest.mark.long
@pytest.mark.parametrize("count", [pytest.param(2, marks=pytest.mark.long), 3])
def test_cluster_resumes_on_a_renumbered_subnet_after_power_cut(cluster: Cluster, count: int):
    cluster.form(count)
    everybody = range(count)
    write(cluster, *everybody, value=0)
    before = ids(cluster, 0)

    cluster.kill(*everybody)
    cluster.move(*everybody)
    cluster.start(*everybody)  # Their configuration is still the old one.
    cluster.configure(everybody)

    cluster.wait(lambda: cluster.serving(*everybody), "all serve", 30)
    cluster.wait(lambda: all(listens(cluster, n, *everybody) for n in everybody), "all are seen at their new addresses")
    write(cluster, *everybody, value=1)
    assert read(cluster, *everybody) == [0, 1]
    assert ids(cluster, 0) == before


@pytest.mark.long
def test_readdress_restores_a_lost_quorum_without_reconfiguration(cluster: Cluster):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=0)
    cluster.kill(1, 2)
    cluster.wait(lambda: cluster.leader(0) is None, "no quorum")

    cluster.move(0, 1, 2)
    cluster.configure(range(3))
    cluster.start(1, 2)

    cluster.wait(lambda: cluster.serving(0, 1, 2), "all serve", 30)
    write(cluster, 0, 1, 2, value=1)
    assert read(cluster, 0, 1, 2) == [0, 1]
    assert cluster.epoch(0) == 1
