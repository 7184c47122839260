"""The installer's rules, on a real database and directory, with a scripted cluster."""

import asyncio
import contextlib
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

import controller
import dbaccessor
from controller.plugins import import_check, wheels
from controller.plugins.admission import Admission
from controller.plugins.folder import Folder
from controller.plugins.installer import Installer
from controller.plugins.rollout import Progress, Release
from controller.plugins.store import RolloutStore
from controller.unit import hold
from fakes import jumping_loop
from fakes.sqlite_database import SqliteDatabase
from samples import wheel_files
from samples.statuses import typed

SCHEMAS = (Path(dbaccessor.__file__).with_name("schema"), Path(controller.__file__).parent / "schema" / "controller")
PATCHES = [patch for folder in SCHEMAS for patch in sorted(folder.glob("*.sql"))]


class Restarted(Exception):
    pass


class Controller:
    """Controller 0 of two. `poll` returns whether controllerd has restarted, which reloads the release."""

    def __init__(self, state_dir):
        self.state_dir, self.database = state_dir, SqliteDatabase(*PATCHES)
        self.store = RolloutStore(self.database)
        self.health = SimpleNamespace(ready=True, leases=SimpleNamespace(holds_any=True))
        self.health.import_problem = self.health.plugin_problem = lambda _: None
        self.members = []
        self.awaited_run = None
        self.start()

    def start(self):
        def restart():
            raise Restarted

        self.folder = Folder(self.state_dir)
        self.folder.load()
        parts = {"store": self.store, "folder": self.folder, "health": self.health, "state_dir": self.state_dir}
        parts["drain"] = lambda: asyncio.sleep(0, self.awaited_run)
        parts["admission"] = Admission(self.folder, lambda *_: None)
        status = {"state": "serving", "cluster": {"leader": "1", "members": self.members}}
        self.installer = Installer(**parts, controller_id="0", status=lambda: typed(status), restart=restart)

    async def poll(self):
        with contextlib.suppress(Restarted):
            await self.installer.poll()
            return False
        self.start()
        return True

    async def propose(self):
        for n in "01":
            row = f"INSERT INTO controller_node VALUES ('{n}', '{n}', '{n}', '', 0, 0, 0)"
            await self.database.run(lambda tx, row=row: tx.execute(row))
        new = wheels.read(wheel_files.census(self.state_dir))
        await self.store.change(lambda rollout: replace(rollout, candidate=Release("a", tuple(new))), new)


@pytest.fixture
def play(tmp_path, monkeypatch):
    async def imports(*_, **__):
        pass

    async def in_place(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.setattr("faulthandler.dump_traceback_later", lambda *_, **__: None)
    monkeypatch.setattr(import_check, "check", imports)
    monkeypatch.setattr(asyncio, "to_thread", in_place)

    async def run(story):
        own = Controller(tmp_path)
        await own.propose()
        await story(own)

    return lambda story: jumping_loop.run(run(story))


@pytest.mark.parametrize("gets_lease", [True, False])
def test_a_candidate_is_installed_only_after_it_ran_with_a_lease(play, gets_lease):
    async def story(own):
        own.health.leases.holds_any = gets_lease
        restarts = [await own.poll() for _ in range(4)]

        rollout = await own.store.read()
        assert restarts == [True, not gets_lease, False, False]
        assert (rollout.installed.id, rollout.candidate, rollout.turn) == ("a" if gets_lease else "", None, None)
        assert own.folder.loaded == rollout.installed.digest

    play(story)


def test_no_restart_while_a_refresh_is_pending(play):
    async def story(own):
        (own.state_dir / hold.RESTART_DUE).touch()

        assert not await own.poll()
        assert own.installer.workers.note == "new workers are waiting: a refresh is pending"

    play(story)


@pytest.mark.parametrize("answers", [True, False])
def test_a_controller_that_cannot_restart_leaves_the_leases_to_one_that_is_up_to_date(play, answers):
    async def story(own):
        (own.state_dir / hold.RESTART_DUE).touch()
        own.members.append({"controller-id": "1", "role": "voter", "answers": answers})
        own.health.leases.step_aside = (steps := []).append
        await own.store.change(lambda r: r.accept("a").report("1", Progress(r.target.digest)))

        assert [await own.poll(), await own.poll()] == [False, False]
        assert (len(steps), own.health.leases.defer_seconds > 0) == (answers, answers)

    play(story)


def test_a_trial_watches_only_the_packages_that_it_changes(play):
    async def story(own):
        assert [await own.poll() for _ in range(3)] == [True, False, False]
        new = wheels.read(wheel_files.plugin(own.state_dir, "other", "1"))
        await own.store.change(lambda r: replace(r, candidate=Release("b", (*r.installed.wheels, *new))), new)
        watched = set()
        own.health.plugin_problem = own.health.import_problem = watched.update

        assert [await own.poll() for _ in range(3)] == [True, False, False]
        assert watched == {"other"}

    play(story)


def test_no_restart_after_the_turn_has_expired_during_the_download(play, monkeypatch):
    async def story(own):
        async def slowly(*_, **__):
            await own.store.change(lambda rollout: replace(rollout, turn="1"))

        monkeypatch.setattr(import_check, "check", slowly)

        assert not await own.poll()

    play(story)


def test_controller_that_returns_too_late_rolls_back_in_its_turn(play):
    async def story(own):
        assert await own.poll()
        await own.store.change(lambda rollout: replace(rollout.reject("a", "0", "away", 0), turn="1"))

        assert [await own.poll(), await own.poll()] == [False, False]
        await own.store.change(lambda rollout: replace(rollout, turn=None))
        assert await own.poll()
        assert own.folder.loaded == ""

    play(story)


def test_full_disk_is_reported_and_not_retried_immediately(play, monkeypatch):
    async def story(own):
        def full(*_):
            raise OSError("No space left")

        monkeypatch.setattr(own.folder, "unpack", full)
        with pytest.raises(OSError):
            await own.poll()

        assert not await own.poll()
        assert "No space left" in own.installer.workers.problem

    play(story)


def test_a_scheduled_run_finishes_before_the_controller_takes_its_turn(play):
    async def story(own):
        own.awaited_run = "waiting for job export"
        assert not await own.poll()
        rollout = await own.store.read()
        assert rollout.turn is None
        assert rollout.controllers["0"].note == own.awaited_run

        own.awaited_run = None
        assert await own.poll()

    play(story)
