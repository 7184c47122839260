"""The worker that brings this controller to the release in the database, by a restart when its turn has come.

The first controller tries a candidate. A restarted controller holds no lease, so it would never start a single-instance
worker. The others therefore step aside for some seconds, and it becomes responsible. If no worker of a plugin then
fails, the candidate counts as installed, and the others follow one by one. Otherwise it goes back.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from controller.health import Health
from controller.history import events
from controller.packages import importcheck
from controller.packages.folder import Folder
from controller.packages.rollout import Progress, Release, Rollout
from controller.packages.store import RolloutStore
from controller.poller import Poller
from dbaccessor import decoding, errors
from dbaccessor.state import hold
from dbaccessor.status import Cluster, Workers

log = logging.getLogger(__name__)

NAME: Final = "package-installer"

_STEP_ASIDE_SECONDS = 5.0
# Controllers of 0.2.0 and before do not step aside. The trial then goes on without a lease.
_LEASE_SECONDS = 15.0
_PROBATION_SECONDS = 5.0
# A turn covers the download, the import check, the restart and the trial, which all have shorter limits.
_TURN_SECONDS = 300.0
_REJECTION_SHOWN_SECONDS = 24 * 3600.0
_BUSY_POLL_SECONDS = 0.25
_IDLE_POLL_SECONDS = 1.0


class Installer(Poller):
    """`status` returns the status document. `restart` makes controllerd stop in order, and start again."""

    without = "the installed workers are not up to date"

    def __init__(
        self,
        *,
        store: RolloutStore,
        folder: Folder,
        health: Health,
        state_dir: Path,
        controller_id: str,
        status: Callable[[], dict[str, Any]],
        restart: Callable[[], None],
    ) -> None:
        self._store = store
        self._folder = folder
        self._health = health
        self._state_dir = state_dir
        self._id = controller_id
        self._status = status
        self._restart = restart
        self._rollout = Rollout()
        self._stepped_aside_for: Release | None = None
        self._turn_since = 0.0

    @property
    def workers(self) -> Workers:
        """What the status says about the rollout."""
        own, rejection = self._rollout.controllers.get(self._id, Progress()), self._rollout.rejection
        if own.note is not None:
            text = f"the installed workers do not run here: {own.note}"
            return Workers(problem=text) if own.has_failed else Workers(note=f"new workers wait: {own.note}")
        is_recent = rejection is not None and time.time() - rejection.time < _REJECTION_SHOWN_SECONDS
        if rejection is not None and is_recent and rejection.controller_id == self._id:
            return Workers(note=f"went back from {rejection.release}: {rejection.reason}")
        return Workers()

    async def poll(self) -> bool:
        rollout, now = await self._store.read(), asyncio.get_running_loop().time()
        if (rollout.turn, rollout.target) != (self._rollout.turn, self._rollout.target):
            self._turn_since = now
        self._rollout, target = rollout, rollout.target
        self.poll_seconds = _IDLE_POLL_SECONDS if rollout.turn is None else _BUSY_POLL_SECONDS
        if (trial := self._folder.trial) is not None:
            await self._judge(trial)
        elif rollout.turn not in (None, self._id):
            await self._yield_to(rollout, now)
        elif (reason := self._folder.failure_of(target)) is not None and rollout.candidate is not None:
            await self._reject(target, self._id, reason)
        elif rollout.candidate is None and self._folder.loaded == target.digest:
            if self._health.ready:
                await self._report(None)
        elif reason is not None:
            await self._report(reason, has_failed=True)
        elif (reason := self._restart_problem()) is not None:
            await self._report(reason)
        else:
            await self._take_turn(target)
        return True

    async def _yield_to(self, rollout: Rollout, now: float) -> None:
        leases, other = self._health.leases, rollout.turn
        if rollout.on_trial and self._stepped_aside_for != rollout.candidate and leases is not None:
            log.info("giving up all leases, so that controller %s can try %s", other, rollout.candidate)
            self._stepped_aside_for = rollout.candidate
            leases.step_aside(_STEP_ASIDE_SECONDS)
        if other is not None and (other not in rollout.controllers or now - self._turn_since >= _TURN_SECONDS):
            await self._reject(rollout.target, other, "it has not returned from its restart")
            await self._store.change(lambda r: replace(r, turn=None, on_trial=False) if r.turn == other else r)

    def _restart_problem(self) -> str | None:
        if (self._state_dir / hold.RESTART_DUE).exists():
            return "a refresh is pending"  # A restart would also load the charm's new code, out of its turn.
        cluster = decoding.convert(self._status()["cluster"] or {}, Cluster)
        return "there is no leader" if cluster.leader is None else cluster.restart_problem()

    async def _take_turn(self, target: Release) -> None:
        taken = await self._store.change(lambda r: replace(r, turn=r.turn or self._id) if r.target == target else r)
        if taken.turn != self._id or taken.target != target:
            return
        try:
            if target.wheels:
                contents = [await self._store.content(wheel) for wheel in target.wheels]
                folder = await asyncio.to_thread(self._folder.unpack, target, contents)
                await importcheck.check(folder, needs_plugins=False)
        except errors.LATER:
            raise
        except errors.Refused as error:
            self._folder.fail(target.id, str(error))
            return
        except OSError as error:
            await self._report(str(error), has_failed=True)
            raise
        if self._restart_problem() is None:
            log.info("restarting with %s", target)
            self._folder.begin_trial(target)
            await self._restart_now()

    async def _judge(self, trial: Release) -> None:
        """End the trial of this process, unless its workers are still starting."""
        is_first = self._rollout.candidate == trial and self._rollout.turn == self._id
        problem = self._health.plugin_problem()
        if not is_first and trial != self._rollout.installed:
            problem = "the change was given up meanwhile"
        if problem is None and not self._health.ready:
            return
        if problem is None and is_first and trial.wheels:
            await self._store.change(lambda r: replace(r, on_trial=True) if r.candidate == trial else r)
            problem = await self._watch_plugins()
        if problem is not None:
            self._folder.fail(trial.id, problem)
            await self._restart_now()  # The next process reports the failure.
        await self._store.change(lambda r: r.accept(trial.id))
        self._folder.accept()
        self._record(f"controller {self._id} runs {trial}")

    async def _watch_plugins(self) -> str | None:
        """Return the first failure of a plugin, until the probation ends. It begins with the first lease."""
        clock = asyncio.get_running_loop()
        end = clock.time() + _LEASE_SECONDS + _PROBATION_SECONDS
        while (problem := self._health.plugin_problem()) is None and clock.time() < end:
            if (leases := self._health.leases) is not None and leases.holds_any:
                end = min(end, clock.time() + _PROBATION_SECONDS)
            await asyncio.sleep(_BUSY_POLL_SECONDS)
        return problem

    async def _restart_now(self) -> None:
        self._restart()
        await asyncio.Event().wait()  # The engine cancels this worker.

    async def _reject(self, release: Release, controller_id: str, reason: str) -> None:
        now = time.time()
        rejection = (await self._store.change(lambda r: r.reject(release.id, controller_id, reason, now))).rejection
        if rejection is not None and rejection.time == now:
            self._record(str(rejection))

    async def _report(self, note: str | None, *, has_failed: bool = False) -> None:
        progress = Progress(self._folder.loaded, note, has_failed)
        if self._rollout.report(self._id, progress) != self._rollout and self._id in self._rollout.controllers:
            self._rollout = await self._store.change(lambda r: r.report(self._id, progress))

    def _record(self, text: str) -> None:
        events.spool(self._state_dir, events.new(events.Kind.WORKERS, text))
