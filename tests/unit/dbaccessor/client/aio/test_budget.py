"""`ConnectionBudget` limits the idle connections and concurrent dials of a process with many databases."""

from __future__ import annotations

import asyncio

import pytest

from dbaccessor import errors
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.database import Database
from dbaccessor.client.aio.pool import ConnectionBudget
from fakes.fake_node import FakeNode

READ = {"sql": "SELECT n FROM t", "consistency": "leader"}


@pytest.mark.parametrize(("controllers", "kept"), [(1, 8), (3, 4), (5, 2)])
def test_the_connections_that_have_been_idle_longest_are_closed(monkeypatch, controllers, kept):
    monkeypatch.setattr(pool, "MAX_IDLE", 8)

    async def play():
        async with FakeNode() as node:
            shared = ConnectionBudget(lambda: controllers)
            busy, *others = (Database(node, f"data-{n}", budget=shared) for n in range(12))
            for database in others:
                await busy.read(**READ)
                await database.read(**READ)
            assert [c.usable for c in node.connections] == [True, *[False] * (12 - kept), *[True] * (kept - 1)]
            for database in (busy, *others):
                database.close()
            assert not any(c.usable for c in node.connections)

    asyncio.run(play())


def test_a_connection_in_use_is_never_closed(monkeypatch):
    monkeypatch.setattr(pool, "MAX_IDLE", 1)

    async def play():
        async with FakeNode() as node:
            shared = ConnectionBudget()
            first, *others = (Database(node, f"data-{n}", budget=shared) for n in range(3))
            await first.read(**READ)
            async with first.transaction(read_only=True):
                for database in others:
                    await database.read(**READ)
                assert node.connections[0].usable
            for database in (first, *others):
                database.close()

    asyncio.run(play())


def test_budget_limits_concurrent_dials_of_its_own_databases_only():
    class Slow(FakeNode):
        dials = 0

        async def to_leader(self, *, deadline):
            self.dials += 1
            if self.dials <= pool.DIALS_AT_ONCE:
                await go_on.wait()
            return await super().to_leader(deadline=deadline)

    async def play():
        async with Slow() as node:
            shared = ConnectionBudget()
            late, *many = (Database(node, f"data-{n}", budget=shared) for n in range(30))
            leases = Database(node, "leases")
            reads = asyncio.gather(*(database.read(**READ) for database in many))
            await asyncio.sleep(0)
            with pytest.raises(errors.NotReady, match="no leader could be reached in time"):
                await late.read(**READ, deadline_seconds=0.02)
            assert node.dials == pool.DIALS_AT_ONCE
            await leases.read(**READ)
            go_on.set()
            assert len(await reads) == len(many)
            for database in (leases, late, *many):
                database.close()

    go_on = asyncio.Event()
    asyncio.run(play())
