"""The model-worker-manager, which runs a dependency engine for each model on every controller."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from controller.domain.models.listing import Watched
from controller.domain.models.model import ALIVE, Model
from controller.domain.models.service import Models
from controller.engine import Engine, Manifolds
from dbaccessor import errors
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_POLL_SECONDS = 1.0
_ABANDON_SECONDS = 8.0


class ModelWatch:
    """A copy of one model's row, refreshed every second. The `machines_changed` event wakes the model's provisioner."""

    def __init__(self, model: Model, machine_changes: int = 0) -> None:
        self.model = model
        self.machines_changed = asyncio.Event()
        self._machine_changes = machine_changes
        self._changed = asyncio.Event()

    def update(self, model: Model, machine_changes: int = 0) -> None:
        if model != self.model:
            self.model = model
            self._changed.set()
        if machine_changes != self._machine_changes:
            self._machine_changes = machine_changes
            self.machines_changed.set()

    @property
    def had_machines(self) -> bool:
        """Whether the model has, had or is about to get a machine."""
        return self._machine_changes > 0

    async def until_not_alive(self) -> Model:
        """Wait until the model is being destroyed, and return it."""
        while self.model.life == ALIVE:
            self._changed.clear()
            await self._changed.wait()
        return self.model

    def report(self) -> dict[str, Any]:
        return {"name": self.model.name, "life": self.model.life}


@dataclass
class _RunningModel:
    watch: ModelWatch
    engine: Engine | None = None


class ModelWorkerManager:
    """Watches the list of models, and keeps a dependency engine running for each.

    `make` returns a model's table of manifolds. `gone` is awaited after the dependency engine of a deleted model has
    stopped.
    """

    def __init__(
        self,
        models: Models,
        make: Callable[[ModelWatch], Manifolds],
        gone: Callable[[Model], Awaitable[None]],
        on_start: Callable[[str], None] = lambda _: None,
        plugins: Callable[[], dict[str, Any]] = dict,
    ) -> None:
        self._models = models
        self._make_manifolds = make
        self._on_deleted = gone
        self._on_start = on_start
        self._plugins = plugins
        self._running: dict[str, _RunningModel] = {}
        self._listed: Watched = {}
        self._problem = ""

    async def run(self) -> None:
        """Run the dependency engines until cancelled. All of them have stopped when this returns."""
        async with asyncio.TaskGroup() as group:
            while True:
                before = self._listed
                await self._poll()
                if self._listed is not before or self._running.keys() != self._listed.keys():
                    self._start_and_stop(group, before)
                await ticks.next_tick(_POLL_SECONDS)

    async def _poll(self) -> None:
        try:
            self._listed, self._problem = await self._models.watched(), ""
        except errors.DbAccessorError as error:
            self._problem = str(error)
            log.debug("cannot read the models: %s", error)

    def _start_and_stop(self, group: asyncio.TaskGroup, before: Watched) -> None:
        for uuid, entry in self._listed.items():
            if uuid not in self._running:
                running = self._running[uuid] = _RunningModel(ModelWatch(*entry))
                group.create_task(self._run_model(running), name=f"model {entry.model.name}")
            elif entry is not before.get(uuid):
                self._running[uuid].watch.update(*entry)
        for uuid in self._running.keys() - self._listed.keys():
            if (engine := self._running[uuid].engine) is not None:
                engine.end()

    async def _run_model(self, running: _RunningModel) -> None:
        """Run one model's dependency engine. Its errors do not affect other models."""
        model = running.watch.model
        log.info("model %s (%s): starting its workers", model.name, model.uuid)
        try:
            running.engine = Engine(
                self._make_manifolds(running.watch), on_start=self._on_start, abandon_seconds=lambda _: _ABANDON_SECONDS
            )
            await running.engine.run()
            log.info("model %s (%s) was removed: its workers have stopped", model.name, model.uuid)
            try:
                await self._on_deleted(model)
            except Exception as error:  # noqa: BLE001 - The pruner deletes what is left.
                log.warning("model %s (%s): %s", model.name, model.uuid, error)
        except Exception:
            log.exception("model %s (%s): its dependency engine stopped; restarting it", model.name, model.uuid)
        finally:
            self._running.pop(model.uuid, None)

    def engines(self) -> list[tuple[Model, Engine]]:
        return [
            (running.watch.model, running.engine) for running in self._running.values() if running.engine is not None
        ]

    def report(self) -> dict[str, Any]:
        return {
            "models": {
                uuid: {
                    "name": running.watch.model.name,
                    "life": running.watch.model.life,
                    **(running.engine.report() if running.engine is not None else {"state": "", "manifolds": {}}),
                }
                for uuid, running in sorted(self._running.items())
            },
            "plugins": self._plugins(),
            **({"problem": self._problem} if self._problem else {}),
        }
