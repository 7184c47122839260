"""Which packages may run, given the rollout in the database and the release in the process."""

import asyncio
import json
import sys

import pytest
from msgspec.structs import replace

from controller.domain.models.service import Models
from controller.engine import Missing
from controller.node import Databases
from controller.plugins import wheels
from controller.plugins.admission import Admission
from controller.plugins.folder import Folder
from controller.plugins.rollout import Release, Rollout, Wheel
from fakes import jumping_loop
from samples import wheel_files


class Store:
    def __init__(self, rollout):
        self.rollout, self.answers = rollout, asyncio.Event()
        self.answers.set()
        self.is_paused = False

    async def is_paused_copy(self):
        return self.is_paused

    async def read(self):
        await self.answers.wait()
        return self.rollout

    async def change(self, change):
        self.rollout = change(self.rollout)
        return self.rollout


class Process:
    """A process that has loaded packages a and b, a's library, and a library that no package requires."""

    def __init__(self, state_dir, *, on_trial=False, of_0_3=False, crashes=()):
        made = (
            wheel_files.plugin(state_dir, "a", "1", fields="Requires-Dist: Lib_A[x] >=1\n"),
            wheel_files.plugin(state_dir, "b", "1"),
            *(wheel_files.wheel(state_dir, name, "1", {}) for name in ("lib_a", "unasked")),
        )
        contents = {wheel: content for path in made for wheel, content in wheels.read(path).items()}
        self.release = Release("1", tuple(contents))
        folder = Folder(state_dir)
        folder.unpack(self.release, list(contents.values()))
        folder.begin_trial(self.release)
        if of_0_3:
            (folder.path / "state.json").write_text(json.dumps({"current": self.release.digest}))
        (folder.path / "crashes.json").write_text(json.dumps({"digest": self.release.digest, "times": dict(crashes)}))
        self.folder = Folder(state_dir)
        self.folder.load()
        if not on_trial and not of_0_3:
            self.folder.accept()
        self.bounced = []
        self.admission = Admission(self.folder, lambda *told: self.bounced.append(told))
        self.packages = {name: self.admission.isolation(name) for name in ("a", "b", "of-the-environment")}
        self.store = Store(Rollout(self.release))
        self.following = asyncio.create_task(self.admission.follow(self.store))

    def with_new(self, name):
        return Release("2", (*(w for w in self.release.wheels if w.name != name), Wheel(name, "2", "other", 1)))

    def admitted_packages(self):
        self.packages["of-the-environment"].admit()
        return {name for name in "ab" if self._admits(name)}

    async def change_rollout(self, **changes):
        self.store.rollout = replace(self.store.rollout, **changes)
        await self.wait_for_poll()

    async def wait_for_poll(self):
        self.bounced.clear()
        await asyncio.sleep(1.5)

    def _admits(self, name):
        try:
            self.packages[name].admit()
        except Missing:
            return False
        return True


@pytest.fixture
def play(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.setattr("faulthandler.dump_traceback_later", lambda *_, **__: None)

    async def run(story, options):
        await story(Process(tmp_path, **options))

    return lambda story, **options: jumping_loop.run(run(story, options))


@pytest.mark.parametrize(("changed", "left"), [("a", "b"), ("lib-a", "b"), ("b", "a"), ("unasked", ""), ("new", "ab")])
def test_a_package_runs_only_while_its_wheels_are_installed(play, changed, left):
    async def story(process):
        assert process.admitted_packages() == set()
        await process.change_rollout(candidate=process.with_new(changed))
        assert process.admitted_packages() == {"a", "b"}

        await process.change_rollout(installed=process.with_new(changed), candidate=None)
        assert process.admitted_packages() == set(left)
        assert process.bounced == [(name, False) for name in "ab" if name not in left]

    play(story)


def test_no_installed_package_runs_in_a_paused_copy(play):
    async def story(process):
        await process.wait_for_poll()
        process.following.cancel()  # A restore on another controller replaces the data.
        await asyncio.wait([process.following])
        process.store.is_paused = True
        process.following = asyncio.create_task(process.admission.follow(process.store))
        assert process.admitted_packages() == set()
        await process.wait_for_poll()
        assert process.admitted_packages() == set()

        process.store.is_paused = False
        await process.wait_for_poll()
        assert process.admitted_packages() == {"a", "b"}

    play(story)


def test_a_candidate_runs_only_until_it_is_rejected(play):
    async def story(process):
        await process.change_rollout(installed=process.with_new("a"), candidate=process.release)
        assert process.admitted_packages() == {"a", "b"}
        await process.change_rollout(candidate=None)
        assert process.admitted_packages() == {"b"}

    play(story, on_trial=True)


def test_model_manifold_defers_patches_like_any_other(play):
    async def story(process):
        models = object.__new__(Models)
        models.databases = object.__new__(Databases)
        package = process.packages["a"]

        assert package.adapt(models) is package.adapt(models)
        assert package.adapt(models).databases is package.adapt(models.databases) is not models.databases

    play(story, on_trial=True)


def test_directory_from_0_3_runs_once_its_release_is_known_to_be_installed(play):
    async def story(process):
        await process.change_rollout(installed=process.with_new("a"))
        assert process.admitted_packages() == set()
        await process.change_rollout(installed=process.release)
        assert process.admitted_packages() == {"a", "b"}
        await process.change_rollout(installed=process.with_new("a"))
        assert process.admitted_packages() == {"b"}

    play(story, of_0_3=True)


def test_nothing_starts_on_a_stale_rollout(play):
    async def story(process):
        await process.wait_for_poll()
        process.store.answers.clear()
        await asyncio.sleep(5)
        assert process.admitted_packages() == set()

        process.store.answers.set()
        await process.wait_for_poll()
        assert process.admitted_packages() == {"a", "b"}
        assert process.bounced == [("a", True), ("b", True)]

    play(story)


def test_crashes_on_all_controllers_add_up_and_disable_the_package(play):
    async def story(process):
        await process.change_rollout(crashes={process.release.wheels[0].sha256: (1.0, 2.0)})
        assert process.admitted_packages() == {"b"}
        assert "to re-enable it, install a again" in process.packages["a"].switched_off

        await process.change_rollout(crashes={})
        assert process.admitted_packages() == {"a", "b"}

    play(story, crashes={"a": [3.0], "b": [4.0]})


def test_a_package_that_crashes_before_the_database_is_reached_is_not_imported(play):
    async def story(process):
        assert "crashes.json and restart controllerd" in process.packages["a"].import_problem
        assert process.packages["b"].import_problem is None

    play(story, crashes={"a": [1.0, 2.0, 3.0], "b": [1.0, 2.0]})
