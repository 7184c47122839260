"""Drains the controller before a planned stop: no scheduled runs start, and those in progress may finish.

All workers keep running meanwhile, so leases are renewed and the node keeps its vote. A drain ends automatically once
it is no longer requested, so a cancelled stop cannot leave the jobs idle.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

from controller.controllerd import stop_timeout
from controller.controllerd.control import routes
from controller.unit import hold
from controller.unit.planned_stop import STOP_SECONDS, DrainRequest, DrainState
from controller.unit.unix_http import Response
from dbaccessor.support import decoding

log = logging.getLogger("controllerd")

_POLL_SECONDS: Final = 0.2
_RESPONSE_SECONDS: Final = 5.0
# A drain continues for this long after its last request, so that the charm's next hook can restart controllerd.
_LINGER_SECONDS: Final = 30.0


class Jobs(Protocol):
    """The part of the job-manager that a drain uses."""

    def hold_runs_back(self) -> None: ...

    def allow_runs(self) -> None: ...

    def runs_in_progress(self) -> list[str]: ...


@dataclass
class _Wait:
    """The times of one drain, on the event loop's clock. `began_at` is `began` as a Unix time."""

    began: float
    began_at: float
    limit_seconds: float = 0.0
    last_wanted: float = 0.0


class Drain:
    """Holds scheduled runs back while a stop is planned. Create it inside the event loop, and keep `run` running.

    `jobs` returns the job-manager if it is running. `ask_for_hook` makes Juju run the charm.
    """

    def __init__(self, state_dir: Path, jobs: Callable[[], Jobs | None], ask_for_hook: Callable[[], None]) -> None:
        self._state_dir = state_dir
        self._jobs = jobs
        self._ask_for_hook = ask_for_hook
        self._loop = asyncio.get_running_loop()
        self._wait: _Wait | None = None
        self._started_drains = asyncio.Queue[_Wait]()
        self._is_stopping = False

    @property
    def reason(self) -> str | None:
        """The reason why a planned stop must wait now, or None."""
        wait = self._wait
        if wait is None or self._loop.time() >= wait.began + wait.limit_seconds or not (runs := self._runs()):
            return None
        more = f" and {len(runs) - 1} more" if len(runs) > 1 else ""
        deadline = time.strftime("%H:%M", time.gmtime(wait.began_at + wait.limit_seconds))
        return f"waiting for {min(runs)}{more} to finish, until {deadline} UTC at the latest"

    async def request(self, limit_seconds: float = STOP_SECONDS) -> str | None:
        """Start or extend the drain, and return `reason`. The limit is measured from the first request."""
        now = self._loop.time()
        if self._wait is None:
            self._wait = _Wait(now, time.time())
            self._started_drains.put_nowait(self._wait)
        self._wait.limit_seconds = limit_seconds
        self._wait.last_wanted = now
        self._hold_runs_back()
        return self.reason

    async def before_exit(self) -> None:
        """After a stop signal, wait until controllerd may stop its workers.

        A hold ends the wait: `stop-service` has waited already, and a restore is about to replace the run's data.
        """
        self._is_stopping = True
        self._hold_runs_back()  # A slot that started while the workers stop would be lost.
        while self._runs() and not hold.is_held(self._state_dir) and (reason := await self.request(STOP_SECONDS)):
            await stop_timeout.extend(reason, _POLL_SECONDS)
        if runs := self._runs():
            log.warning("shutting down will interrupt %s", ", ".join(runs))

    async def run(self) -> None:
        """End each drain when it is no longer requested. Runs until cancelled."""
        while True:
            await self._maintain(await self._started_drains.get())
            self._wait = None
            if (jobs := self._jobs()) is not None:
                log.info("the planned stop did not happen; resuming scheduled runs on this controller")
                jobs.allow_runs()

    def handlers(self) -> routes.Handlers:
        """Return the control.socket handlers for draining. They need no quorum."""

        async def state(request: DrainRequest | None) -> DrainState:
            reason = self.reason if request is None else await self.request(request.seconds)
            return DrainState(reason, self._is_stopping)

        def answer(request: DrainRequest | None) -> Response:
            return routes.as_json(routes.wait(state(request), self._loop, _RESPONSE_SECONDS))

        return {
            ("GET", "/drain"): routes.with_errors(lambda _: answer(None)),
            ("POST", "/drain"): routes.with_errors(
                lambda body: answer(decoding.from_json(body or b"{}", DrainRequest))
            ),
        }

    async def _maintain(self, wait: _Wait) -> None:
        """Keep runs held back until the drain is no longer requested."""
        previous = None
        while self._loop.time() < wait.last_wanted + _LINGER_SECONDS:
            self._hold_runs_back()  # The job-manager may have restarted.
            reason = self.reason
            if reason not in (None, previous):
                log.info("shutdown is %s", reason)
            # During a refresh, no hook waits for the run. The charm needs another one when the wait is over.
            if (self._state_dir / hold.RESTART_DUE).exists():
                if self._runs():
                    wait.last_wanted = self._loop.time()
                if reason is None and previous is not None:
                    self._ask_for_hook()
            previous = reason
            await asyncio.sleep(_POLL_SECONDS)

    def _hold_runs_back(self) -> None:
        if (jobs := self._jobs()) is not None:
            jobs.hold_runs_back()

    def _runs(self) -> list[str]:
        return [] if (jobs := self._jobs()) is None else jobs.runs_in_progress()
