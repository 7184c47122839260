"""Which provider the provisioners get, and what the status reports about LXD."""

import asyncio
import contextlib
import threading
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from contracts.provider_contract import SPEC, fresh
from controller.domain.addresses.controller_config import LOCAL_PROVIDER, ControllerConfig
from controller.domain.machines import agent_files, provider_tracker, tables
from controller.domain.models import store
from controller.domain.providers.interface import NotDone
from controller.unit import lxd_settings
from dbaccessor import errors
from fakes import fake_lxd, sqlite_database
from fakes.provisioner_world import working
from fakes.sqlite_database import CONTROLLER, SqliteDatabase

MODEL = fresh()
KNOWN = fresh()


@pytest.fixture(autouse=True)
def hurried(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(provider_tracker, "_FILE_POLL_SECONDS", 0.02)
    monkeypatch.setattr(provider_tracker, "_CHECK_SECONDS", 0.1)
    monkeypatch.setattr(agent_files, "prepare", lambda: None)


@contextlib.asynccontextmanager
async def tracking(state_dir: Path):
    database = SqliteDatabase(*CONTROLLER)
    await database.run(lambda tx: store.add(tx, MODEL, "staging", ""))
    await database.run(lambda tx: store.announce_machine_changes(tx, MODEL))
    identity = SimpleNamespace(cluster_uuid="cluster")
    of_model = SqliteDatabase(*sqlite_database.MODEL)
    await of_model.run(lambda tx: tables.add(tx, [KNOWN]))
    databases = SimpleNamespace(identity=identity, database=lambda name: database if name == "controller" else of_model)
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


def test_local_provider_takes_precedence_and_the_status_reports_it(tmp_path: Path):
    async def story():
        async with tracking(tmp_path) as (tracker, lxd, database):
            assert (await tracker.find(MODEL, "")).name == f"lxd+{lxd.settings.url}/machines"

            await ControllerConfig(database).set({LOCAL_PROVIDER: "unix:///cloud"})

            assert (await tracker.find(MODEL, "")).name == "unix:///cloud"
            await until(lambda: tracker.note == provider_tracker.OVERRIDDEN)

    asyncio.run(story())


def test_a_paused_copy_has_no_provider_until_it_is_resumed(tmp_path: Path):
    async def story():
        async with tracking(tmp_path) as (tracker, _, database):
            await database.run(lambda tx: tx.execute("INSERT INTO controller_config VALUES ('paused-copy', 'true')"))
            with pytest.raises(NotDone, match="resume-copy"):
                await tracker.find(MODEL, "")
            with pytest.raises(errors.NotReady, match="resume-copy"):
                await tracker.unknown_instances(MODEL)

            await ControllerConfig(database).set({"paused-copy": ""})

            assert await tracker.find(MODEL, "") is not None

    asyncio.run(story())


def test_the_agent_is_packed_once_off_the_event_loop_for_the_local_provider(tmp_path: Path, monkeypatch):
    packing_threads = []
    monkeypatch.setattr(agent_files, "code", lambda: packing_threads.append(threading.current_thread()))

    async def story():
        async with tracking(tmp_path) as (tracker, _, database):
            await ControllerConfig(database).set({LOCAL_PROVIDER: "unix:///cloud"})
            await asyncio.gather(*(tracker.find(MODEL, "") for _ in range(5)))

    asyncio.run(story())

    assert len(packing_threads) == 1
    assert packing_threads[0] is not threading.main_thread()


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


def test_containers_without_a_machine_or_a_model_are_kept_and_reported(tmp_path: Path):
    async def story():
        async with tracking(tmp_path) as (tracker, lxd, database):
            await database.run(store.make_controller_model)
            staging = await tracker.find(MODEL, "")
            await staging.start(KNOWN, SPEC)
            without_machine = await staging.start(fresh(), SPEC)
            without_model = await (await tracker.find(fresh(), "")).start(fresh(), SPEC)
            await lxd.provider(cluster="another").start(fresh(), SPEC)
            checks = lxd.requests.count(last := f"GET /1.0/images/{fake_lxd.FINGERPRINT}?project=machines")
            await until(lambda: lxd.requests.count(last) > checks + 1)

            assert [found.id for found in await tracker.unknown_instances("staging")] == [without_machine.id]
            assert [found.id for found in await tracker.unknown_instances("controller")] == [without_model.id]
            assert len(lxd.containers) == 4

            lxd.is_down = True
            with pytest.raises(errors.NotReady, match="cannot reach LXD"):
                await tracker.unknown_instances("staging")

    asyncio.run(story())
