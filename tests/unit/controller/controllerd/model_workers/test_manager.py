"""The model-worker-manager runs one dependency engine for each model, and isolates their failures."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import json
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

from controller.controllerd.model_workers.manager import ModelWatch, ModelWorkerManager
from controller.domain.models import store
from controller.domain.models.listing import ModelList
from controller.domain.models.model import Model
from controller.engine import Getter, Manifold, Manifolds, Worker, offer
from dbaccessor import errors
from dbaccessor.dqlite.protocol.results import Rows
from fakes import jumping_loop


class FakeModels:
    """The model rows as the manager reads them: a change counter, a list, and an error that the test can set."""

    def __init__(self) -> None:
        self.rows: dict[str, Model] = {}
        self.machine_changes: Counter[Model] = Counter()
        self.count = 0
        self.lists = 0
        self.trouble: errors.DbAccessorError | None = None
        self.watched = ModelList(lambda: self).current

    async def read(self, sql: str, params: tuple[str, ...] = (), **_: Any) -> Rows:
        if self.trouble is not None:
            raise self.trouble
        if sql != store.WATCHED:
            return Rows(("count",), ((self.count,),))
        self.lists += 1
        rows = [(*dataclasses.astuple(model), self.machine_changes[model]) for model in self.rows.values()]
        return Rows(("models",), ((json.dumps(rows),),))

    def put(self, name: str, life: str = "alive") -> None:
        self.rows[name] = Model(f"u-{name}", name, "", life, "")
        self.count += 1

    def drop(self, name: str) -> None:
        del self.rows[name]
        self.count += 1


class Stage:
    def __init__(self) -> None:
        self.models = FakeModels()
        self.made: list[str] = []
        self.watches: dict[str, ModelWatch] = {}
        self.gone: list[str] = []
        self.broken: set[str] = set()
        self.more: Manifolds = {}
        self.manager = ModelWorkerManager(self.models, self.make, self.mark_dead)  # type: ignore[arg-type]

    def make(self, watch: ModelWatch) -> Manifolds:
        self.made.append(watch.model.name)
        self.watches[watch.model.name] = watch
        if watch.model.name in self.broken:
            raise ValueError("on purpose")
        return {"model": offer(lambda _: watch), **self.more}

    async def mark_dead(self, model: Model) -> None:
        self.gone.append(model.name)
        if model.name in self.broken:
            raise errors.NotReady("on purpose")

    def running(self) -> dict[str, str]:
        told = self.manager.report()["models"].values()
        return {engine["name"]: engine["life"] for engine in told if engine["state"] == "started"}


@contextlib.asynccontextmanager
async def stage() -> AsyncIterator[Stage]:
    made = Stage()
    made.models.put("controller")
    task = asyncio.create_task(made.manager.run())
    await asyncio.sleep(0.5)
    try:
        yield made
        assert not task.done(), "nothing ends the manager"
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        assert made.running() == {}, "no engine outlives it"


def test_engines_follow_the_rows_within_a_second():
    async def play() -> None:
        async with stage() as on:
            on.models.put("elsewhere")
            assert on.running() == {"controller": "alive"}
            await asyncio.sleep(1.1)
            assert on.running() == {"controller": "alive", "elsewhere": "alive"}
            on.models.put("here")
            await asyncio.sleep(1.1)
            assert "here" in on.running()

            on.models.put("here", "dying")
            await asyncio.sleep(1.1)
            assert on.running()["here"] == "dying", "the undertaker needs the dependency engine of a dying model"
            on.models.drop("here")
            await asyncio.sleep(1.1)
            assert on.running() == {"controller": "alive", "elsewhere": "alive"}
            assert on.gone == ["here"]
            assert on.made == ["controller", "elsewhere", "here"]

    jumping_loop.run(play())


def test_models_are_listed_again_only_rarely_without_a_change():
    async def play() -> None:
        async with stage() as on:
            await asyncio.sleep(200)
            assert on.models.lists == 1
            await asyncio.sleep(200)
            assert on.models.lists == 2

    jumping_loop.run(play())


def test_machines_changed_is_set_only_for_the_changed_model():
    async def play() -> None:
        async with stage() as on:
            on.models.put("changed")
            await asyncio.sleep(1.1)
            on.models.machine_changes[on.models.rows["changed"]] += 1
            on.models.count += 1
            await asyncio.sleep(1.1)
            assert on.watches["changed"].machines_changed.is_set()
            assert not on.watches["controller"].machines_changed.is_set()

    jumping_loop.run(play())


def test_engines_survive_a_database_outage_and_the_report_names_it():
    async def play() -> None:
        async with stage() as on:
            on.models.trouble = errors.NotReady("no leader")
            on.models.drop("controller")
            await asyncio.sleep(5)
            assert on.running() == {"controller": "alive"}
            assert on.manager.report()["problem"] == "no leader"
            on.models.trouble = None
            on.models.put("controller")
            await asyncio.sleep(1.1)
            assert "problem" not in on.manager.report()
            assert on.made == ["controller"]

    jumping_loop.run(play())


def test_broken_model_is_retried_without_affecting_others():
    async def play() -> None:
        async with stage() as on:
            on.broken.add("broken")
            on.models.put("broken")
            on.models.put("fine")
            await asyncio.sleep(3.5)
            assert on.running() == {"controller": "alive", "fine": "alive"}
            assert on.made.count("broken") >= 3
            on.broken.clear()
            await asyncio.sleep(1.1)
            assert "broken" in on.running()

    jumping_loop.run(play())


def test_model_that_returns_with_its_uuid_gets_a_new_engine():
    async def play() -> None:
        async with stage() as on:
            on.models.put("twice")
            await asyncio.sleep(1.1)
            on.broken.add("twice")
            on.models.drop("twice")
            await asyncio.sleep(1.1)
            assert on.gone == ["twice"], "a failed cleanup is only logged"
            on.broken.clear()
            on.models.put("twice")
            await asyncio.sleep(1.1)
            assert "twice" in on.running()

    jumping_loop.run(play())


def test_manager_stop_waits_for_the_workers_of_a_stopping_engine():
    async def play() -> None:
        ended: list[str] = []

        class Slow:
            def __init__(self, name: str, seconds: float) -> None:
                self._name, self._seconds = name, seconds

            async def run(self) -> None:
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(self._seconds)
                    ended.append(self._name)

        def slow(name: str, seconds: float, *inputs: str) -> Manifold:
            def start(get: Getter) -> Worker:
                for needed in inputs:
                    get(needed, object)
                return Slow(name, seconds)

            return Manifold(start, inputs)

        async with stage() as on:
            # One of them takes longer than its dependency engine waits.
            on.more = {"needed": slow("needed", 1), "leaf": slow("leaf", 3, "needed"), "late": slow("late", 60)}
            on.models.put("going")
            await asyncio.sleep(1.1)
            on.models.drop("going")
            await asyncio.sleep(1.5)
            began = asyncio.get_running_loop().time()
        assert ended == ["leaf", "needed"]
        assert asyncio.get_running_loop().time() - began < 10
        assert on.gone == [], "a stopping manager leaves the cleanup to another controller"

    jumping_loop.run(play())
