"""The term tracker parses every byte of the raft traffic that real nodes receive."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from clusters.rows import retry_transaction
from dbaccessor import errors
from dbaccessor.client.aio.database import Database, allow_unlisted
from dbaccessor.dqlite.protocol.connection import Member
from dbaccessor.network.raft_terms import TermReport
from dbaccessor.state.identity import controller_of

BIG = "x" * (3 << 20)


@pytest.fixture(params=[False, True], ids=["clear", "tls"])
def cluster(tmp_path: Path, request: pytest.FixtureRequest):
    with Cluster(tmp_path, 83, tls=request.param) as made:
        yield made


async def words(cluster: Cluster, *numbers: int) -> tuple[Member, dict[int, TermReport | None]]:
    """Return the leader, and the term report from each of these nodes."""
    connector = cluster.connector(*numbers)
    loop = asyncio.get_running_loop()
    leader = await connector.to_leader(deadline=loop.time() + 20)
    members = await leader.cluster()
    leader.close()
    said: dict[int, TermReport | None] = {}
    for member in members:
        number = int(controller_of(member.name))
        if number in numbers:
            link = await connector.to_terms(member.name, deadline=loop.time() + 5)
            answer: asyncio.Future[TermReport | None] = loop.create_future()
            said[number] = await answer if link.ask(answer.set_result, deadline_seconds=5) else None
            link.close()
    return next(m for m in members if m.name == leader.name), said


async def all_tell_of(cluster: Cluster, *numbers: int) -> int:
    """Wait until all nodes report the same term under this leader, and return that term."""
    async with asyncio.timeout(20):
        while True:
            try:
                leader, said = await words(cluster, *numbers)
                assert None not in said.values(), [p.read_text()[-3000:] for p in sorted(cluster.root.glob("*.log"))]
                others = {word for number, word in said.items() if number != int(controller_of(leader.name))}
                newest = {word.newest for word in said.values() if word is not None}
                if len(newest) == 1 and others == {TermReport(*newest, leader.dqlite_id, *newest)}:
                    return newest.pop()
            except (errors.DbAccessorError, OSError):
                pass  # An election.
            await asyncio.sleep(0.05)


async def write(cluster: Cluster, *numbers: int, rows: int = 20, value: str = "x") -> None:
    database = Database(cluster.connector(*numbers), "t", gate=allow_unlisted)
    await retry_transaction(database, lambda tx: tx.execute("CREATE TABLE IF NOT EXISTS t (v TEXT)"))
    for _ in range(rows):  # A large value may cost a busy machine its leader several times.
        await retry_transaction(database, lambda tx: tx.execute("INSERT INTO t VALUES (?)", (value,)), 60)
    database.close()


def followed(cluster: Cluster, term: int) -> list[int]:
    """Return the nodes that have seen others follow them in this term."""
    logs = [(cluster.root / f"{n}.log").read_text() for n in range(3)]
    return [n for n, text in enumerate(logs) if f"other nodes are following this node in term {term}\n" in text]


@pytest.mark.long
def test_all_nodes_report_the_leader_term_through_elections_and_joins(cluster: Cluster):
    cluster.form(3)

    async def play() -> None:
        first = await all_tell_of(cluster, 0, 1, 2)
        await write(cluster, 0, 1, 2)
        await write(cluster, 0, 1, 2, rows=2, value=BIG)
        assert await all_tell_of(cluster, 0, 1, 2) == first

        leader, _ = await words(cluster, 0, 1, 2)
        old = int(controller_of(leader.name))
        cluster.kill(old)
        others = [n for n in range(3) if n != old]
        await write(cluster, *others, rows=5)
        second = await all_tell_of(cluster, *others)
        assert second > first
        leader, _ = await words(cluster, *others)
        heir = [int(controller_of(leader.name))]
        await asyncio.to_thread(cluster.wait, lambda: followed(cluster, second) == heir, "only the leader is followed")
        cluster.start(old)
        third = await all_tell_of(cluster, 0, 1, 2)
        assert third >= second

        # One that was restarted says no less than before, though nobody has said anything to it yet.
        cluster.kill(old)
        cluster.start(old)
        await asyncio.to_thread(cluster.wait, lambda: cluster.serving(old), "it serves again")
        _, said = await words(cluster, 0, 1, 2)
        word = said[old]
        assert word is not None
        assert word.newest >= third

    asyncio.run(play())


@pytest.mark.long
def test_terms_are_tracked_through_a_snapshot_transfer(tmp_path: Path):
    """libdqlite keeps about 8,000 entries. A member that needs older ones is sent a snapshot."""
    with Cluster(tmp_path, 83) as cluster:
        cluster.form(2)
        asyncio.run(write(cluster, 0, 1, rows=10_000))
        cluster.configure([0, 1, 2])
        cluster.start(2)
        cluster.wait(lambda: cluster.role_counts(0) == (3, 0, 0), "the third is a voter", 60)
        snapshots = [p for p in (cluster.state_dir(2) / "dqlite").iterdir() if p.name.startswith("snapshot")]
        assert snapshots, "the late member was sent no snapshot"
        asyncio.run(write(cluster, 0, 1, 2))
        asyncio.run(all_tell_of(cluster, 0, 1, 2))
