"""The worker that updates this controller to the release in the database, restarting it when its turn comes.

The first controller tries a candidate release. A restarted controller holds no leases, so it would never start a
single-instance worker. The others therefore step aside for a few seconds to let it become responsible. If no plugin
worker then fails, the candidate counts as installed, and the others follow one at a time. Otherwise the first
controller rolls back.

A controller that is missing installed wheels leaves the leases to one that has them, so that their workers run.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path
from typing import Final, Protocol

from msgspec.structs import replace

from controller.domain.history import events
from controller.leases import Manager
from controller.plugins import import_check
from controller.plugins.admission import Admission
from controller.plugins.folder import Folder
from controller.plugins.rollout import Progress, Release, Rollout
from controller.plugins.store import RolloutStore
from controller.poller import Poller
from controller.unit import hold
from dbaccessor import errors
from dbaccessor.status import Cluster, Status, Workers

log = logging.getLogger(__name__)

NAME: Final = "package-installer"

_STEP_ASIDE_SECONDS = 5.0
_DEFER_SECONDS = 2.0
_LEASE_SECONDS = 15.0
_PROBATION_SECONDS = 5.0
# A turn covers the download, the import check, the restart and the trial, which all have shorter limits.
_TURN_SECONDS = 300.0
_RETRY_SECONDS = 60.0
_REJECTION_SHOWN_SECONDS = 24 * 3600.0
_BUSY_POLL_SECONDS = 0.25
_IDLE_POLL_SECONDS = 1.0


class Health(Protocol):
    """What the trial of a release needs to know about this controller's workers."""

    ready: bool

    @property
    def leases(self) -> Manager | None: ...

    def import_problem(self, packages: Collection[str]) -> str | None: ...

    def plugin_problem(self, packages: Collection[str]) -> str | None: ...


class Installer(Poller):
    """Updates this controller to the release in the database.

    `status` returns the status document. `restart` makes controllerd shut down cleanly and start again. `drain`
    announces the restart, and returns a reason if it has to wait for a scheduled run.
    """

    without = "cannot update the installed workers"

    def __init__(
        self,
        *,
        store: RolloutStore,
        folder: Folder,
        admission: Admission,
        health: Health,
        state_dir: Path,
        controller_id: str,
        status: Callable[[], Status],
        drain: Callable[[], Awaitable[str | None]],
        restart: Callable[[], None],
    ) -> None:
        self._store = store
        self._folder = folder
        self._admission = admission
        self._health = health
        self._state_dir = state_dir
        self._id = controller_id
        self._status = status
        self._drain = drain
        self._restart = restart
        self._rollout = Rollout()
        self._stepped_aside_for: str | None = None
        self._retry_at = self._hand_over_at = 0.0
        self._turn_since = 0.0

    @property
    def workers(self) -> Workers:
        """The rollout's entry in the status document."""
        local_progress = self._rollout.controllers.get(self._id, Progress())
        rejection = self._rollout.rejection
        if local_progress.note is not None:
            text = f"the installed workers are not running on this controller: {local_progress.note}"
            return (
                Workers(problem=text)
                if local_progress.has_failed
                else Workers(note=f"new workers are waiting: {local_progress.note}")
            )
        is_recent = rejection is not None and time.time() - rejection.time < _REJECTION_SHOWN_SECONDS
        if rejection is not None and is_recent and rejection.controller_id == self._id:
            return Workers(note=f"rolled back from {rejection.release}: {rejection.reason}")
        return Workers()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:  # One `poll` may take a minute, which must not delay admission.
            group.create_task(self._admission.follow(self._store))
            await super().run()

    async def poll(self) -> bool:
        rollout = await self._store.read()
        now = asyncio.get_running_loop().time()
        if (rollout.turn, rollout.target) != (self._rollout.turn, self._rollout.target):
            self._turn_since = now
        self._rollout = rollout
        target = rollout.target
        self.poll_seconds = _IDLE_POLL_SECONDS if rollout.turn is None else _BUSY_POLL_SECONDS
        self._defer_to_current(rollout, now)
        if (trial := self._folder.trial) is not None:
            await self._evaluate_trial(trial)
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
        elif now >= self._retry_at:
            await self._take_turn(target)
        return True

    def _defer_to_current(self, rollout: Rollout, now: float) -> None:
        """Leave the leases to an up-to-date controller while this one is missing installed wheels."""
        if (leases := self._health.leases) is None:
            return
        lacks_wheels = self._folder.loaded != rollout.installed.digest and self._folder.trial is None
        lacks_wheels = lacks_wheels and not {*rollout.installed.wheels} <= {*(self._folder.wheels or ())}
        up_to_date = rollout.controllers.keys() - {*rollout.behind, self._id}
        should_defer = lacks_wheels and any(
            member.answers and member.controller_id in up_to_date for member in self._cluster().members
        )
        leases.defer_seconds = _DEFER_SECONDS if should_defer else 0.0
        if should_defer and leases.holds_any and now >= self._hand_over_at:
            log.info("releasing all leases because other controllers already run %s", rollout.installed)
            self._hand_over_at = now + _RETRY_SECONDS
            leases.step_aside(_DEFER_SECONDS)

    def _cluster(self) -> Cluster:
        return self._status().cluster or Cluster()

    async def _yield_to(self, rollout: Rollout, now: float) -> None:
        """Step aside for the controller whose turn it is, and end its turn if it does not come back."""
        leases = self._health.leases
        other = rollout.turn
        if rollout.attempt not in (None, self._stepped_aside_for) and leases is not None:
            log.info("releasing all leases so that controller %s can try %s", other, rollout.candidate)
            self._stepped_aside_for = rollout.attempt
            leases.step_aside(_STEP_ASIDE_SECONDS)
        if other is not None and (other not in rollout.controllers or now - self._turn_since >= _TURN_SECONDS):
            await self._reject(rollout.target, other, "it did not come back after restarting")
            await self._store.change(lambda r: replace(r, turn=None, attempt=None) if r.turn == other else r)

    def _restart_problem(self) -> str | None:
        if (self._state_dir / hold.RESTART_DUE).exists():
            return "a refresh is pending"  # The charm is restarting the units in its own order.
        cluster = self._cluster()
        return "there is no leader" if cluster.leader is None else cluster.restart_problem()

    async def _take_turn(self, target: Release) -> None:
        if (reason := await self._drain()) is not None:  # A turn is too short to wait for a run.
            await self._report(reason)
            return
        claimed = await self._store.change(lambda r: replace(r, turn=r.turn or self._id) if r.target == target else r)
        if claimed.turn != self._id or claimed.target != target:
            return
        try:
            if target.wheels:
                contents = [await self._store.content(wheel) for wheel in target.wheels]
                directory = await asyncio.to_thread(self._folder.unpack, target, contents)
                await import_check.check(directory, self._folder.loaded_path, needs_plugins=False)
        except errors.LATER:
            raise
        except errors.Refused as error:
            self._folder.fail(target.id, str(error))
            return
        except OSError as error:
            self._retry_at = asyncio.get_running_loop().time() + _RETRY_SECONDS
            await self._report(str(error), has_failed=True)
            raise
        latest = await self._store.read()  # On a slow machine, the turn may have expired in the meantime.
        if (latest.turn, latest.target) == (self._id, target) and not (self._restart_problem() or await self._drain()):
            log.info("restarting with %s", target)
            self._folder.begin_trial(target)
            await self._restart_now()

    async def _evaluate_trial(self, trial: Release) -> None:
        """Accept or fail the release that this process has on trial, unless its workers are still starting."""
        # Consider only the packages that the trial changes, so that a failure in another package can't veto it.
        changed = self._admission.affected_by(self._folder.changed)
        rollout = self._rollout
        problem = self._health.import_problem(changed)
        is_first = rollout.candidate == trial and rollout.turn == self._id
        if not is_first and trial != rollout.installed:
            problem = "the change was abandoned in the meantime"
        if problem is None and not self._health.ready:
            return
        # A removal needs no probation.
        if problem is None and is_first and not {*trial.wheels} <= {*rollout.installed.wheels}:
            attempt = secrets.token_hex(4)
            await self._store.change(lambda r: replace(r, attempt=attempt) if r.candidate == trial else r)
            problem = await self._watch_plugins(changed)
        if problem is not None:
            self._folder.fail(trial.id, problem)
            if rollout.turn == self._id:
                await self._restart_now()  # The next process reports the failure.
            return
        await self._store.change(lambda r: r.accept(trial.id))
        self._folder.accept()
        self._record(f"controller {self._id} runs {trial}")

    async def _watch_plugins(self, packages: set[str]) -> str | None:
        """Return the first plugin failure during the probation period, which starts with the first lease held."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _LEASE_SECONDS
        has_held_lease = False
        while (problem := self._health.plugin_problem(packages)) is None and loop.time() < deadline:
            if not has_held_lease and (leases := self._health.leases) is not None and leases.holds_any:
                deadline = loop.time() + _PROBATION_SECONDS
                has_held_lease = True
            await asyncio.sleep(_BUSY_POLL_SECONDS)
        if problem is None and not has_held_lease:
            return "no lease was released, so the workers could not be tried"
        return problem

    async def _restart_now(self) -> None:
        self._restart()
        await asyncio.Event().wait()  # The dependency engine cancels this worker.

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
