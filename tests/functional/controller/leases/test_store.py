"""The lease table on real Dqlite: the store's contract, and the fence's statements."""

from __future__ import annotations

import asyncio

import pytest

from clusters.dqlite_nodes import InProcess
from clusters.embedded import OnHandles
from contracts import lease_contract
from controller.leases import Fenced, Key, Responsibility, Token, store
from controller.leases.store import LeaseStore
from dbaccessor.client.aio import schema
from dbaccessor.client.aio.database import Database, Transaction

KEY = Key("singular-controller", "m", "m")


def test_lease_store_on_dqlite_satisfies_the_contract(nodes: InProcess):
    async def play() -> None:
        await asyncio.to_thread(nodes.found)
        databases = {name: Database(nodes, name) for name in ("controller", store.DATABASE)}
        await found_namespaces(databases["controller"])
        waiting = await OnHandles(databases.__getitem__).create(store.DATABASE, store.patches())

        async def leave_the_first_release_behind(tx: Transaction) -> None:
            for patch in waiting:
                for statement in patch.statements:
                    await tx.execute(statement)

        await databases[store.DATABASE].run(leave_the_first_release_behind)
        await lease_contract.keep(LeaseStore(databases[store.DATABASE]))
        for database in databases.values():
            database.close()

    asyncio.run(play())


def test_two_controllers_fence_one_another_in_a_real_database(nodes: InProcess):
    async def play() -> None:
        await asyncio.to_thread(nodes.found)
        mine, theirs = Database(nodes, "model"), Database(nodes, "model")

        async def make(tx: Transaction) -> None:
            await tx.execute("CREATE TABLE work (holder TEXT NOT NULL)")

        async def work(tx: Transaction) -> None:
            await tx.execute("INSERT INTO work (holder) SELECT holder FROM fence")

        await mine.run(make)
        former = Responsibility(KEY, Token(0, 1), "0", "a", lambda: 0.0).fenced(mine)
        latter = Responsibility(KEY, Token(0, 2), "1", "b", lambda: 0.0).fenced(theirs)
        await former.run(work)
        assert (await latter.read("SELECT holder FROM work")).rows == (("0",),)
        with pytest.raises(Fenced):
            await former.run(work)
        await latter.run(work)
        assert (await latter.read("SELECT holder FROM work")).rows == (("0",), ("1",))
        mine.close()
        theirs.close()

    asyncio.run(play())


async def found_namespaces(controller: Database) -> None:
    """Create the part of the controller database that the list of databases needs."""

    async def make(tx: Transaction) -> None:
        await schema.apply(tx, schema.controller_patches(), own_version=0, lowest_version=0)

    await controller.run(make, deadline_seconds=30)
