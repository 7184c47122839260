"""The controller settings, in the database and in a fake with the same contract."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from types import SimpleNamespace

import pytest

from controller.domain.addresses.controller_config import KEYS, LOCAL_PROVIDER, ControllerConfig
from controller.domain.models import store
from dbaccessor import errors
from fakes.fake_domain import FakeConfig
from fakes.sqlite_database import CONTROLLER, SqliteDatabase


@pytest.fixture(params=[lambda: ControllerConfig(SqliteDatabase(*CONTROLLER)), FakeConfig], ids=["rows", "fake"])
def config(request: pytest.FixtureRequest) -> ControllerConfig:
    return request.param()


def test_settings_are_set_and_unset_and_an_unknown_key_changes_nothing(config: ControllerConfig):
    async def read() -> Mapping[str, str]:
        return await config.config()

    async def play() -> None:
        assert await read() == {}
        await config.set({"juju-mgmt-space": "mgmt"})
        assert await read() == {"juju-mgmt-space": "mgmt"}
        with pytest.raises(errors.Refused, match="forbidden"):
            await config.set({"juju-mgmt-space": "other", "forbidden": "x"})
        assert await read() == {"juju-mgmt-space": "mgmt"}
        await config.set({"juju-mgmt-space": ""})
        assert await read() == {}

    asyncio.run(play())


def test_new_provider_is_announced_to_models_that_had_machines():
    database = SqliteDatabase(*CONTROLLER)

    def announced() -> dict[str, int]:
        return dict(database.sqlite.execute("SELECT name, machine_changes FROM model"))

    async def play() -> None:
        for name in ("one", "other", "unused"):
            await database.run(lambda tx, name=name: store.add(tx, name, name, ""))
        for name in ("one", "other"):
            await database.run(lambda tx, name=name: store.announce_machine_changes(tx, name))
        await ControllerConfig(database).set({"juju-mgmt-space": "mgmt"})
        assert announced() == {"one": 1, "other": 1, "unused": 0}
        await ControllerConfig(database).set({"local-provider": "http://cloud:1"})
        assert announced() == {"one": 2, "other": 2, "unused": 0}

    asyncio.run(play())


def test_cluster_uuid_is_neither_listed_nor_settable():
    database = SqliteDatabase(*CONTROLLER)
    database.sqlite.execute("INSERT INTO controller_config VALUES ('cluster-uuid', 'u')")

    async def play() -> None:
        settings = ControllerConfig(database)
        assert await settings.config() == {}
        assert set((await settings.all()).items()) == {(key, "") for key in KEYS}
        with pytest.raises(errors.Refused):
            await settings.set({"cluster-uuid": "x"})

    asyncio.run(play())


def test_hundreds_of_workers_share_one_read_and_a_later_worker_sees_a_change():
    class Database:
        reads, url = 0, "http://old"

        async def run(self, body, *, read_only):
            self.reads += 1
            return SimpleNamespace(rows=[(LOCAL_PROVIDER, self.url)])

    async def story():
        database = Database()
        config = ControllerConfig(database)

        answers = await asyncio.gather(*(config.all() for _ in range(300)))
        assert ({answer[LOCAL_PROVIDER] for answer in answers}, database.reads) == ({"http://old"}, 1)

        database.url = "http://new"
        assert (await config.all())[LOCAL_PROVIDER] == "http://new"

    asyncio.run(story())
