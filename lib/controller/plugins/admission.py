"""Decides which plugin packages may run their manifolds in this process.

A process cannot unload code, and its restart may be delayed. A package therefore runs only while the database shows
that its wheels are installed (or on trial here), that it has not crashed the controllers too often, and that the
cluster is not a paused copy.
"""

from __future__ import annotations

import asyncio
import copy
import functools
import logging
import math
from collections.abc import Callable, Collection
from importlib import metadata
from typing import Any, cast

from controller.domain import paused_copy
from controller.domain.models.service import Models
from controller.engine import Missing
from controller.node import Databases
from controller.plugins import crashes, loader
from controller.plugins.folder import Folder
from controller.plugins.isolation import Isolation
from controller.plugins.patches import Patcher
from controller.plugins.rollout import MAX_CRASHES, Rollout, are_too_many
from controller.plugins.store import RolloutStore
from controller.poller import Poller

log = logging.getLogger(__name__)


# A manifold starts only if the rollout was read this recently, because this controller may have been cut off during a
# change.
_FRESH_SECONDS = 3.0
_UNKNOWN = "the installed release is not known yet"


class Admission(Poller):
    """Allows or refuses each plugin package in this process.

    `bounce` is `Health.bounce`. Call `prepare` before plugins are imported.
    """

    without = "manifolds from installed packages cannot start"

    def __init__(self, folder: Folder, bounce: Callable[[str, bool], None]) -> None:
        self._folder = folder
        self._bounce = bounce
        self._dependencies = loader.dependencies(folder.loaded_path)
        self._crashes = crashes.Crashes(folder.path, folder.loaded)
        self._packages: dict[str, _Package] = {}
        self._rollout = Rollout()
        self._is_paused_copy = True

    def prepare(self) -> None:
        """Examine the previous process's crash dump, if any, and arrange to record a crash of this process."""
        entry_points = [point for group in loader.GROUPS for point in metadata.entry_points(group=group)]
        names = set(map(loader.package_of, entry_points))
        path_prefixes = {**loader.places(entry_points), **{Isolation(name).file: name for name in names}}
        if len(self._dependencies) == 1:
            path_prefixes[f"{self._folder.loaded_path}/"] = next(iter(self._dependencies))
        self._crashes.examine({} if self._folder.has_lost_trial else path_prefixes)
        if entry_points:
            self._crashes.watch(path_prefixes)

    def isolation(self, name: str) -> Isolation:
        if name not in self._packages:
            problem = None
            if are_too_many(self._crashes.times.get(name, ())):
                remedy = f"to re-enable it, delete {self._crashes.file} and restart controllerd"
                problem = f"it was disabled after crashing controllerd {MAX_CRASHES} times: {remedy}"
            patcher = Patcher(self._is_settled, self._record_patch_note) if name in self._dependencies else None
            self._packages[name] = _Package(name, problem, patcher)
        return self._packages[name]

    def affected_by(self, wheels: Collection[str]) -> set[str]:
        """Return the packages that may use one of the wheels with these names."""
        return {name for name, used in self._dependencies.items() if not used.isdisjoint(wheels)}

    async def follow(self, store: RolloutStore) -> None:
        """Follow the rollout until cancelled."""
        self._store = store
        try:
            if self._dependencies:
                await self.run()
        finally:
            # The next database may hold restored data, so nothing starts until it has been read.
            self._is_paused_copy = True
            for package in self._packages.values():
                if package.patcher is not None:
                    package.fresh_until = -math.inf

    async def poll(self) -> bool:
        self._is_paused_copy = self._is_paused_copy and await self._store.is_paused_copy()
        rollout = await self._store.read()
        if self._folder.trial is None and rollout.installed.digest == self._folder.loaded:
            self._folder.wheels = rollout.installed.wheels  # 0.3.0 did not record them.
        for wheel in self._folder.wheels or ():
            if (times := self._crashes.times.get(wheel.name)) is not None:
                rollout = await self._store.change(functools.partial(Rollout.add_crashes, wheel=wheel, times=times))
                self._crashes.forget(wheel.name)
        self._rollout = rollout
        self.poll_seconds = 1.0 if rollout.turn is None else 0.25
        self._decide()
        return True

    def _decide(self) -> None:
        """Stop and start the packages' manifolds according to the rollout that was just read."""
        fresh_until = asyncio.get_running_loop().time() + _FRESH_SECONDS
        rollout = self._rollout
        trial = self._folder.trial
        wheels = self._folder.wheels
        is_on_trial = trial is not None and rollout.candidate == trial
        allowed = (rollout.target if is_on_trial else rollout.installed).wheels
        outdated = self.affected_by(self._dependencies if wheels is None else [w.name for w in {*wheels} - {*allowed}])
        crashing = {w.name for w in wheels or () if are_too_many(rollout.crashes.get(w.sha256, ()))}
        for name, package in self._packages.items():
            if package.patcher is None:
                continue
            package.fresh_until = fresh_until
            package.is_crashing = name in crashing - outdated
            refusal = "this version is not the installed one" if name in outdated else package.switched_off
            refusal = paused_copy.REASON if self._is_paused_copy else refusal
            if refusal not in (None, package.refusal):
                log.warning("not running the manifolds of %s: %s", name, refusal)
            if has_due_patches := bool(package.patcher.waiting) and self._is_settled():
                package.patcher.waiting.clear()  # The restarted worker calls `create` again.
            if refusal != package.refusal or package.has_met_old_reading or has_due_patches:
                package.refusal = refusal
                package.has_met_old_reading = False
                self._bounce(name, refusal is None and not has_due_patches)

    def _is_settled(self) -> bool:
        return self._rollout.installed.digest == self._folder.loaded and not self._rollout.behind

    async def _record_patch_note(self, subject: str, text: str | None) -> None:
        trial = self._folder.trial
        if trial is not None and self._rollout.note_patch(trial.id, subject, text) != self._rollout:
            self._rollout = await self._store.change(lambda r: r.note_patch(trial.id, subject, text))


class _Package(Isolation):
    """The Isolation of one package, which starts its manifolds only while it is admitted.

    A package from controllerd's own environment has no `patcher`, and is not part of any release.
    """

    def __init__(self, name: str, import_problem: str | None, patcher: Patcher | None) -> None:
        super().__init__(name)
        self.patcher = patcher
        self.refusal: str | None = None if patcher is None else _UNKNOWN
        self.fresh_until = math.inf
        self.is_crashing = self.has_met_old_reading = False
        self._import_problem = import_problem
        self._databases: tuple[Databases, Databases] | None = None
        self._models: tuple[Models, Models] | None = None

    @property
    def import_problem(self) -> str | None:
        return self._import_problem

    @property
    def switched_off(self) -> str | None:
        remedy = f"to re-enable it, install {self.package} again"
        return f"it has crashed controllerd {MAX_CRASHES} times; {remedy}" if self.is_crashing else None

    def admit(self) -> None:
        if self.refusal is not None:
            raise Missing(self.refusal)
        if asyncio.get_running_loop().time() > self.fresh_until:
            self.has_met_old_reading = True
            raise Missing(_UNKNOWN)

    def adapt[T](self, found: T) -> T:
        if self.patcher is not None and isinstance(found, Models):  # A model's manifolds reach the databases here.
            if self._models is None or self._models[0] is not found:
                self._models = found, copy.copy(found)
                self._models[1].databases = self.adapt(found.databases)
            return cast(T, self._models[1])
        if self.patcher is None or not isinstance(found, Databases):
            return found
        if self._databases is None or self._databases[0] is not found:  # A gate compares its inputs by identity.
            patched = copy.copy(found)
            patched.create = functools.partial(self.patcher.create, cast(Any, found))
            self._databases = found, patched
        return cast(T, self._databases[1])
