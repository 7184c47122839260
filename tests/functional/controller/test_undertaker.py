"""The undertaker on a real node: each step, a model with machines, and resumption by a successor."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from clusters.loopback import Cluster
from controller.controllerd.model_workers.manager import ModelWatch
from controller.controllerd.model_workers.undertaker import Undertaker
from controller.domain import domain_schema
from controller.domain.machines import tables
from controller.domain.models import store
from controller.domain.models.model import DEAD, DYING, Model, new_uuid
from controller.domain.models.service import Models
from controller.leases import Fenced, Key, Responsibility, Token
from controller.node import Node
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction


@contextlib.asynccontextmanager
async def models_of(cluster: Cluster) -> AsyncIterator[Models]:
    cluster.configure([0])
    node = Node(cluster.state_dir(0))
    task = asyncio.create_task(node.run())
    try:
        await node.databases.until_serving()
        await domain_schema.bring_up_to_date(node.databases)
        yield Models(node.databases)
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


def on_one(cluster: Cluster, play: Callable[[Models], Awaitable[None]]) -> None:
    async def run() -> None:
        async with models_of(cluster) as models:
            await play(models)

    asyncio.run(run())


def responsible(model: Model, count: int = 1) -> Responsibility:
    key = Key("singular-controller", model.uuid, model.uuid)
    return Responsibility(key, Token(1, count), str(count), f"incarnation-{count}", lambda: 0.0)


async def has_machines(models: Models, model: Model, count: int) -> None:
    async def fill(tx: Transaction) -> None:
        await store.require_alive(tx)
        await tables.add(tx, [new_uuid() for _ in range(count)])
        await tx.execute("UPDATE machine SET state = 'started'")

    await models.database(model).run(fill)


async def until(fact: Callable[[], Awaitable[bool]], what: str) -> None:
    async with asyncio.timeout(10):
        while not await fact():
            await asyncio.sleep(0.05)


def test_dying_model_refuses_work_and_is_removed_after_its_machines(cluster: Cluster):
    async def play(models: Models) -> None:
        model = await models.add("staging")
        await has_machines(models, model, 2)
        watch = ModelWatch(model)
        undertaker = Undertaker(watch, models, responsible(model))
        working = asyncio.create_task(undertaker.run())
        await asyncio.sleep(0.2)
        assert undertaker.report() == {"left": {}}, "the undertaker must ignore a living model"

        watch.update(await models.destroy("staging"))

        async def counted() -> bool:
            return undertaker.report() == {"left": {"machines": 2}}

        await until(counted, "it counts")
        with pytest.raises(errors.Refused, match="is being destroyed"):
            await has_machines(models, model, 1)
        states = (await models.database(model).read("SELECT DISTINCT state FROM machine")).rows
        assert states == (("stopping",),), "each machine must be removed"
        assert [m.life for m in await models.all() if m.uuid == model.uuid] == [DYING]

        async def end(tx: Transaction) -> None:
            await tx.execute("UPDATE machine SET state = 'stopped'")

        await models.database(model).run(end)
        async with asyncio.timeout(10):
            await working
        assert model.uuid not in [m.uuid for m in await models.all()]
        assert model.database not in await models.databases.names()
        with pytest.raises(errors.Refused, match="there is no database"):
            await models.database(model).read("SELECT 1")

    on_one(cluster, play)


def test_next_undertaker_resumes_an_interrupted_destruction(cluster: Cluster):
    async def play(models: Models) -> None:
        for steps in range(3):
            model = await models.add(f"staging-{steps}")
            dying = await models.destroy(model.uuid)
            controller = models.databases.database("controller")
            if steps > 0:
                await controller.run(lambda tx, model=model: store.mark_dead(tx, model.uuid))
            if steps > 1:
                await models.databases.delete(model.database)
                with pytest.raises(errors.Refused, match="no longer exists"):
                    await models.make_database(model)
            (seen,) = [m for m in await models.all() if m.uuid == model.uuid]
            assert seen.life == (DEAD if steps else DYING)

            async with asyncio.timeout(10):
                await Undertaker(ModelWatch(seen), models, responsible(dying, 2)).run()
            assert model.uuid not in [m.uuid for m in await models.all()]
            assert model.database not in await models.databases.names()

    on_one(cluster, play)


def test_model_without_a_database_can_be_destroyed(cluster: Cluster):
    async def play(models: Models) -> None:
        async def only_the_row(tx: Transaction) -> Model:
            return await store.add(tx, "11111111-2222-4333-8444-555555555555", "staging", "")

        await models.databases.database("controller").run(only_the_row)
        dying = await models.destroy("staging")
        async with asyncio.timeout(10):
            await Undertaker(ModelWatch(dying), models, responsible(dying)).run()
        assert [m.name for m in await models.all()] == ["controller"]

    on_one(cluster, play)


def test_a_former_holder_destroys_nothing(cluster: Cluster):
    async def play(models: Models) -> None:
        model = await models.add("staging")
        await responsible(model, 2).fenced(models.database(model)).read("SELECT 1")
        dying = await models.destroy("staging")

        with pytest.raises(Fenced):
            await Undertaker(ModelWatch(dying), models, responsible(model, 1)).run()
        assert [m.life for m in await models.all() if m.uuid == model.uuid] == [DYING]
        assert model.database in await models.databases.names()

    on_one(cluster, play)


def test_add_model_is_idempotent_and_refuses_another_uuid(cluster: Cluster):
    async def play(models: Models) -> None:
        model = await models.add("staging")
        assert await models.add("staging", model.uuid) == model
        with pytest.raises(errors.Refused, match="model staging already exists"):
            await models.add("staging")
        with pytest.raises(errors.Refused, match="model staging already exists"):
            await models.add("other", model.uuid)
        dying = await models.destroy("staging")
        assert await models.destroy(model.uuid) == dying
        with pytest.raises(errors.Refused, match="no model nobody"):
            await models.destroy("nobody")
        with pytest.raises(errors.Refused, match="cannot be destroyed"):
            await models.destroy("controller")

    on_one(cluster, play)
