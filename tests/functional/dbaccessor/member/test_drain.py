"""A planned leadership transfer waits for open transactions. The three members run in this process."""

import asyncio
import contextlib

import pytest

import dbaccessor
from dbaccessor.accessor import DbAccessor
from dbaccessor.dqlite.protocol.wire_connection import SLOW_STATEMENT_SECONDS
from dbaccessor.member.proxy import drain
from dbaccessor.modes import Mode
from dbaccessor.network import local_writers
from dbaccessor.schema import Patch

TABLE = Patch(1, "0001-sale.sql", ("CREATE TABLE sale (id INTEGER PRIMARY KEY)",))
INSERT = "INSERT INTO sale DEFAULT VALUES"
PATIENT = {"deadline_seconds": 60}


@pytest.fixture(autouse=True)
def _no_deadline_on_a_slow_machine(monkeypatch):
    monkeypatch.setattr(drain, "DRAIN_SECONDS", 40)


async def until(fact):
    async with asyncio.timeout(40):
        while not fact():
            await asyncio.sleep(0.02)


def drains(member):
    return any(wait.for_ == "transactions" and "at most" in wait.reason for wait in member.describe().waits)


async def leader_first(members):
    def agree():
        is_healthy = all(member.describe().cluster.ha for member in members)
        return is_healthy and len({member._running.view.leader for member in members}) == 1

    for member in members:
        await member._running._poll()
    await until(agree)
    return sorted(members, key=lambda member: not member._running.view.leading)


def on_three(cluster, play):
    async def run():
        cluster.mode = Mode.IN_PROCESS
        cluster.configure([0, 1, 2])
        async with contextlib.AsyncExitStack() as stack:
            members = [await stack.enter_async_context(DbAccessor(cluster.state_dir(n))) for n in range(3)]
            for name in ("shop", "audit"):
                await members[0].create_database(name, [TABLE])
            await play(*await leader_first(members))

    asyncio.run(run())


async def check_transaction_survives(leaving, command, writer, other, *, read_only=False):
    """Run `command` during a transaction of `writer` that cannot be replayed, and that writes a second database."""
    async with writer.database("shop").transaction(read_only=read_only, **PATIENT) as tx:
        await tx.query("SELECT random(), count(*) FROM sale")
        commanded = asyncio.create_task(command())
        await until(lambda: drains(leaving))
        newcomer = asyncio.create_task(other.database("shop").execute(INSERT, **PATIENT))
        await writer.database("audit").execute(INSERT, **PATIENT)
        await tx.query("SELECT 1")
        assert not commanded.done()
    await commanded
    assert (await newcomer).rows_affected == 1


def test_switchover_and_stop_wait_for_the_open_transaction(cluster):
    async def play(first, second, third):
        def switch_to_second():
            return third._running.commands.switch_over(second.describe().controller_id)

        await check_transaction_survives(first, switch_to_second, first, third)
        assert (await leader_first([first, second, third]))[0] is second
        await check_transaction_survives(second, second._running.commands.stop, third, first)

    on_three(cluster, play)


def test_transaction_that_is_cancelled_while_it_waits_frees_the_write_lock(cluster):
    async def run():
        cluster.mode = Mode.IN_PROCESS
        cluster.configure([0])
        async with DbAccessor(cluster.state_dir(0)) as member:
            await member.create_database("shop", [TABLE])
            shop = member.database("shop")
            async with member._running.commands.drain.drained():
                waiting = asyncio.create_task(shop.run(lambda tx: tx.execute(INSERT)))
                await until(lambda: any(writer.is_held for writer in local_writers.writers))
                waiting.cancel()
                await asyncio.wait({waiting})
            assert (await shop.execute(INSERT, deadline_seconds=5)).last_insert_id == 1

    asyncio.run(run())


@pytest.mark.long
def test_leave_waits_for_the_open_transaction(cluster):
    on_three(cluster, lambda leader, second, third: check_transaction_survives(leader, leader.leave, second, third))


@pytest.mark.long
def test_transfer_waits_for_a_read_only_transaction(cluster):
    async def play(leader, second, _):
        await check_transaction_survives(leader, leader.transfer_leadership, second, leader, read_only=True)

    on_three(cluster, play)


@pytest.mark.long
def test_transfer_waits_for_a_concurrent_transaction(cluster):
    async def play(leader, follower, _):
        async with follower.database("shop").transaction(concurrent=True, **PATIENT) as tx:
            await tx.execute("INSERT INTO sale VALUES (random()) RETURNING id")  # This cannot be replayed.
            transfer = asyncio.create_task(leader.transfer_leadership())
            await until(lambda: drains(leader))
            await asyncio.wait({transfer}, timeout=drain.PATIENCE_SECONDS)
            assert not transfer.done()
        await transfer
        assert await follower.database("shop").scalar("SELECT count(*) FROM sale") == 1

    on_three(cluster, play)


@pytest.mark.long
def test_follower_that_stops_waits_for_its_own_transaction(cluster):
    async def play(leader, follower, _):
        await check_transaction_survives(follower, follower._running.commands.stop, follower, leader)

    on_three(cluster, play)


@pytest.mark.long
def test_transaction_that_outlasts_the_deadline_is_replayed(cluster, monkeypatch):
    monkeypatch.setattr(drain, "DRAIN_SECONDS", 0.2)

    async def play(leader, follower, _):
        async with follower.database("shop").transaction(**PATIENT) as tx:
            await tx.execute(INSERT)
            await leader._running.commands.stop()
        assert await follower.database("shop").scalar("SELECT count(*) FROM sale") == 1

    on_three(cluster, play)


@pytest.mark.long
@pytest.mark.parametrize("reader", [0, 1], ids=["on-the-leader", "on-a-follower"])
def test_transfer_waits_for_a_slow_query(cluster, reader):
    endless = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT count(*) FROM c"

    async def play(*members):
        leader = members[0]
        query = asyncio.create_task(members[reader].database("shop").read(endless, **PATIENT))
        await asyncio.wait({query}, timeout=SLOW_STATEMENT_SECONDS)
        transfer = asyncio.create_task(leader.transfer_leadership())
        await until(lambda: drains(leader))
        await asyncio.wait({transfer}, timeout=drain.PATIENCE_SECONDS)
        assert not transfer.done()
        query.cancel()
        await transfer
        await until(lambda: not leader._running.view.leading)

    on_three(cluster, play)


@pytest.mark.long
def test_stop_waits_for_a_snapshot_and_lets_it_write(cluster):
    async def play(leader, follower, _):
        directory = cluster.state_dir(int(follower.describe().controller_id))
        db = await asyncio.to_thread(dbaccessor.connect, directory, database="shop", like_sqlite3=True)
        for sql in ("BEGIN", "SELECT random(), count(*) FROM sale"):
            await asyncio.to_thread(db.execute, sql)
        stop = asyncio.create_task(leader._running.commands.stop())
        await until(lambda: drains(leader))
        for sql in ("SELECT * FROM sale", INSERT, "COMMIT"):
            await asyncio.to_thread(db.execute, sql)
        await stop
        assert await follower.database("shop").scalar("SELECT count(*) FROM sale") == 1

    try:
        on_three(cluster, play)
    finally:
        dbaccessor.close_all()
