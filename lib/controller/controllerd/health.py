"""Assesses the health of this controller's workers, for the status, the alerts and package trials."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, Final

from controller.controllerd.model_workers.manager import ModelWorkerManager
from controller.controllerd.model_workers.manifolds import key_of
from controller.domain import domain_schema
from controller.domain.models.model import DEAD, Model
from controller.engine import Engine, Missing
from controller.engine.engine import Failure
from controller.leases import Manager
from controller.plugins.loader import Plugins
from dbaccessor.support import ticks
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

NAME: Final = "health"

# A worker is reported as failing after this many consecutive failures, which take about seven seconds.
_FAILURE_THRESHOLD = 3
# A free lease is normally claimed within a second.
_VACANT_SECONDS = 15.0
_POLL_SECONDS = 0.5
_STARTING_POLL_SECONDS = 0.1


class Health:
    """A worker that polls the dependency engines.

    `ready` becomes true once all workers have opened their databases, and stays true. A refresh waits for it, and
    therefore halts if the new code cannot use a database.
    """

    def __init__(self, engine: Callable[[], Engine], plugins: Sequence[Plugins]) -> None:
        self.ready = False
        self._failing: list[str] = []
        self._vacant: list[str] = []
        self._engine = engine
        self._plugins = plugins
        self._vacant_since: dict[Model, float] = {}

    async def run(self) -> None:
        while True:
            self.poll()
            is_starting = not self.ready and self._output(domain_schema.NAME) is not None and not self._failing
            await ticks.next_tick(_STARTING_POLL_SECONDS if is_starting else _POLL_SECONDS)

    def poll(self) -> None:
        leases = self.leases
        now = asyncio.get_running_loop().time()
        self.ready = self.ready or self._has_opened_databases()
        failing = (
            f"{worker} keeps failing: {f.reason}" for _, worker, f in self._failures() if f.count >= _FAILURE_THRESHOLD
        )
        switched_off = (reason for plugins in self._plugins for reason in plugins.switched_off())
        self._failing = [*switched_off, *failing, *self._refusals()]
        vacant = (model for model, _ in self._models() if leases is not None and leases.is_vacant(key_of(model)))
        self._vacant_since = {model: self._vacant_since.get(model, now) for model in vacant}
        self._vacant = sorted(m.name for m, since in self._vacant_since.items() if now - since >= _VACANT_SECONDS)

    @property
    def problem(self) -> str | None:
        if self._failing:
            return plain(self._failing[0], MAX_REASON_CHARACTERS)
        return f"no controller is responsible for model {self._vacant[0]}" if self._vacant else None

    @property
    def leases(self) -> Manager | None:
        output = self._output("lease-manager")
        return output if isinstance(output, Manager) else None

    def bounce(self, package: str, only_missing: bool) -> None:
        """Call `Engine.bounce` for the workers of this package, in all dependency engines."""
        names = self._manifolds((package,))
        for engine in (self._engine(), *(engine for _, engine in self._models())):
            engine.bounce(names, only_missing=only_missing)

    def import_problem(self, packages: Collection[str]) -> str | None:
        return next((plain(refusal, MAX_REASON_CHARACTERS) for refusal in self._refusals(packages)), None)

    def plugin_problem(self, packages: Collection[str]) -> str | None:
        """Return why a plugin of these packages is not used, or how one of its workers has failed, even once."""
        names = self._manifolds(packages)
        failures = (f"{worker} failed: {failure.reason}" for name, worker, failure in self._failures() if name in names)
        return self.import_problem(packages) or next(
            (plain(failure_text, MAX_REASON_CHARACTERS) for failure_text in failures), None
        )

    def report(self) -> dict[str, Any]:
        return {"ready": self.ready, "failing": len(self._failing), "models-without-holder": len(self._vacant)}

    def _has_opened_databases(self) -> bool:
        leases = self.leases
        models = self._models()
        if leases is None or not leases.is_ready or not models:
            return False
        return all(model.life == DEAD or _output(engine, "model-database") is not None for model, engine in models)

    def _manifolds(self, packages: Collection[str]) -> set[str]:
        return {name for plugins in self._plugins for name in plugins.manifolds(packages)}

    def _refusals(self, packages: Collection[str] | None = None) -> list[str]:
        return [refusal for plugins in self._plugins for refusal in plugins.refusals(packages)]

    def _failures(self) -> Iterator[tuple[str, str, Failure]]:
        """Yield each failing worker's manifold name, description and failure."""
        for name, failure in self._engine().failures().items():
            yield name, f"worker {name}", failure
        for model, engine in self._models():
            for name, failure in engine.failures().items():
                yield name, f"worker {name} of model {model.name}", failure

    def _models(self) -> list[tuple[Model, Engine]]:
        manager = self._output("model-worker-manager")
        return manager.engines() if isinstance(manager, ModelWorkerManager) else []

    def _output(self, name: str) -> object:
        return _output(self._engine(), name)


def _output(engine: Engine, name: str) -> object:
    with contextlib.suppress(Missing):
        return engine.output(name)
    return None
