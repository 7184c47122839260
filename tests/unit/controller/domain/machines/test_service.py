"""controller.domain.machines.service: missing model databases, and announcements to provisioners."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest

from controller.domain.machines.service import Machines
from controller.domain.models import store
from controller.domain.models.service import Models
from dbaccessor import errors
from fakes.sqlite_database import CONTROLLER, MODEL, SqliteDatabase
from message_facts import has_facts

UUID = "00000000-0000-4000-8000-000000000000"


def test_listing_machines_creates_a_missing_model_database():
    model = SimpleNamespace(name="new")
    missing = errors.NoDatabase("there is no database 'model-new': create it first")
    controller = SimpleNamespace(run=AsyncMock(return_value=model))
    own = SimpleNamespace(run=AsyncMock(side_effect=[missing, ()]))
    models = SimpleNamespace(
        databases=SimpleNamespace(database=lambda _: controller), database=lambda _: own, make_database=AsyncMock()
    )

    assert asyncio.run(Machines(cast(Any, models), cast(Any, None)).all("new")) == ()
    assert models.make_database.await_args.args == (model,)


class World:
    """The service on real rows, with the models `web` and `other`. Only `web` has a database."""

    def __init__(self):
        self.controller = SqliteDatabase(*CONTROLLER)
        self.own = SqliteDatabase(*MODEL)
        self.models = Models(SimpleNamespace(database=lambda n: self.controller if n == "controller" else self.own))
        draft = SimpleNamespace(text=lambda machine, secret: secret)
        self.machines = Machines(self.models, SimpleNamespace(draft=AsyncMock(return_value=draft)))
        for name in ("web", "other"):
            asyncio.run(self.controller.run(lambda tx, name=name: store.add(tx, f"{name}-uuid", name, "")))

    async def announced(self):
        return {model.name: count for model, count in (await self.models.watched()).values()}


def test_a_change_of_machines_is_announced_to_their_provisioner_before_it_is_made():
    world = World()

    async def play() -> None:
        await world.machines.all("web")
        assert await world.announced() == {"web": 0, "other": 0}
        world.own.trouble = errors.Refused("the change fails")
        with pytest.raises(errors.Refused, match="the change fails"):
            await world.machines.add("web", [UUID])
        assert await world.announced() == {"web": 1, "other": 0}

    asyncio.run(play())


@pytest.mark.parametrize(
    "revoke", [lambda m: m.remove("web", [0]), lambda m: m.enrol("web", 0)], ids=["remove", "enrol"]
)
def test_a_revoked_login_is_announced_after_the_change(revoke):
    world = World()
    run, at_the_change = world.own.run, {}

    async def noting(fn, **options):
        result = await run(fn, **options)
        at_the_change.update(await world.announced())
        return result

    async def play() -> None:
        await world.machines.add("web", [UUID], manual=True)
        world.own.run = noting
        await revoke(world.machines)
        assert await world.announced() == {"web": at_the_change["web"] + 1, "other": 0}

    asyncio.run(play())


def test_a_new_secret_is_handed_out_even_if_it_cannot_be_announced(caplog):
    world = World()
    run = world.own.run

    async def then_no_leader(fn, **options):
        world.controller.trouble = errors.NotReady("no leader")
        return await run(fn, **options)

    async def play() -> None:
        await world.machines.add("web", [UUID], manual=True)
        world.own.run = then_no_leader
        assert await world.machines.enrol("web", 0)
        assert has_facts(caplog.text, "stay open", "no leader")

    asyncio.run(play())


def test_duplicate_uuid_is_refused():
    with pytest.raises(errors.Refused, match="duplicate UUID"):
        asyncio.run(World().machines.add("web", [UUID, UUID]))


def test_oversized_machine_number_is_refused_as_unknown():
    with pytest.raises(errors.Refused, match=f"there is no machine {2**70}"):
        asyncio.run(World().machines.remove("web", [2**70]))


def test_one_request_adds_up_to_100_machines():
    world, uuids = World(), [f"{UUID[:-3]}{n:03}" for n in range(101)]

    with pytest.raises(errors.Refused, match="between 1 and 100, not"):
        asyncio.run(world.machines.add("web", uuids))
    assert len(asyncio.run(world.machines.add("web", uuids[:100]))) == 100
