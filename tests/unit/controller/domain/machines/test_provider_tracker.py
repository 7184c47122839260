"""Which provider the provisioners get, and what the status says of LXD."""

import asyncio
import contextlib
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from contracts.provider_contract import SPEC, fresh
from controller.domain.addresses.controller_config import LOCAL_PROVIDER, ControllerConfig
from controller.domain.machines import agent_files, provider_tracker
from controller.domain.models import store
from controller.unit import lxd_settings
from dbaccessor.epoch import Epoch
from fakes import fake_lxd
from fakes.provisioner_world import working
from fakes.sqlite_database import CONTROLLER, SqliteDatabase

MODEL = fresh()


@pytest.fixture(autouse=True)
def hurried(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(provider_tracker, "_FILE_SECONDS", 0.02)
    monkeypatch.setattr(provider_tracker, "_CHECK_SECONDS", 0.1)
    monkeypatch.setattr(agent_files, "prepare", lambda: None)


@contextlib.asynccontextmanager
async def tracking(state_dir: Path):
    database = SqliteDatabase(*CONTROLLER)
    await database.run(lambda tx: store.add(tx, MODEL, "staging", ""))
    await database.run(lambda tx: store.announce_machine_changes(tx, MODEL))
    identity = SimpleNamespace(cluster_uuid="cluster")
    databases = SimpleNamespace(identity=identity, epoch=Epoch(1, "a"), database=lambda _: database)
    tracker = provider_tracker.ProviderTracker(state_dir, databases, ControllerConfig(database))
    async with fake_lxd.served() as lxd:
        (state_dir / lxd_settings.FILE_NAME).write_bytes(msgspec.json.encode(lxd.settings))
        async with working(tracker):
            await tracker.find(MODEL, "")
            yield tracker, lxd, database


async def until(fact) -> None:
    async with asyncio.timeout(30):
        while not fact():
            await asyncio.sleep(0.01)


def test_local_provider_wins_and_the_status_says_so(tmp_path: Path):
    async def story():
        async with tracking(tmp_path) as (tracker, lxd, database):
            assert (await tracker.find(MODEL, "")).name == f"lxd+{lxd.settings.url}/machines"

            await ControllerConfig(database).set({LOCAL_PROVIDER: "unix:///cloud"})

            assert (await tracker.find(MODEL, "")).name == "unix:///cloud"
            await until(lambda: tracker.note == provider_tracker.OVERRIDDEN)

    asyncio.run(story())


def test_an_outage_is_a_problem_until_it_ends(tmp_path: Path):
    async def story():
        async with tracking(tmp_path) as (tracker, lxd, _):
            lxd.is_down = True
            await until(lambda: tracker.problem)
            assert tracker.problem.startswith(f"cannot reach LXD at {lxd.settings.url}")

            lxd.is_down = False
            await until(lambda: tracker.problem is None)

    asyncio.run(story())


def test_a_bad_file_keeps_the_settings_and_a_deleted_one_wakes_the_provisioners(tmp_path: Path):
    async def story():
        async with tracking(tmp_path) as (tracker, _, database):
            (tmp_path / lxd_settings.FILE_NAME).write_text("{")
            await until(lambda: "lxd.json cannot be read" in str(tracker.problem))
            assert await tracker.find(MODEL, "") is not None

            (tmp_path / lxd_settings.FILE_NAME).unlink()
            await until(lambda: database.sqlite.execute("SELECT machine_changes FROM model").fetchone() == (2,))
            assert await tracker.find(MODEL, "") is None

    asyncio.run(story())


def test_a_late_container_of_a_destroyed_model_is_deleted(tmp_path: Path):
    async def story():
        async with tracking(tmp_path) as (tracker, lxd, database):
            await database.run(lambda tx: store.add(tx, destroyed, "old", ""))
            kept = await (await tracker.find(MODEL, "")).start(fresh(), SPEC)
            late = await (await tracker.find(destroyed, "")).start(fresh(), SPEC)

            database.sqlite.execute("DELETE FROM model WHERE name = 'old'")

            await until(lambda: late.id not in lxd.containers)
            assert list(lxd.containers) == [kept.id]

    destroyed = fresh()
    asyncio.run(story())
