"""Runs a worker only while this controller holds a lease, as reported by the `Singular` flag."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
from collections.abc import Callable
from typing import Any, cast

from controller.engine.manifold import Bounce, EngineError, Getter, Manifold, Missing, Worker
from controller.leases.fence import FencedDatabase
from controller.leases.lease import Denied, Fenced, Key, Lost
from controller.leases.manager import Manager
from controller.leases.responsible import Responsibility
from dbaccessor import errors
from dbaccessor.client.aio.database import Database

log = logging.getLogger(__name__)


_PAUSE_SECONDS = 0.1
_REFUSED_PAUSE_SECONDS = 1.0


class Singular:
    """A flag that reports whether this controller holds a lease. If it does, `responsibility` is set.

    A flag never changes its value. Instead, it exits when the value is out of date. The dependency engine then stops
    all workers that depend on the flag, and creates a new flag.
    """

    def __init__(self, manager: Manager, key: Key, duration_seconds: float) -> None:
        self.responsibility: Responsibility | None = manager.held(key)
        self._manager = manager
        self._key = key
        self._duration_seconds = duration_seconds
        self._problem = ""

    def check(self) -> bool:
        return self.responsibility is not None

    async def run(self) -> None:
        """Claim the lease if it is not held here. Otherwise wait until it is lost, and release it if cancelled."""
        if self.responsibility is None:
            await self._claim()
            raise Bounce("claimed")
        try:
            await self.responsibility.lost()
        except asyncio.CancelledError:
            self._manager.give_up(self.responsibility)
            raise
        raise Bounce(f"no longer responsible: {self.responsibility.why_over}")

    async def _claim(self) -> None:
        while True:
            try:
                await self._manager.wait_until_free(self._key)
                await self._manager.claim(self._key, self._duration_seconds)
                return
            except Denied as error:
                self._problem = str(error)
            except errors.DbAccessorError as error:
                # Keep waiting. If this worker exited here, the dependency engine would restart it with an increasing
                # delay. Log each error only once, because thousands of claims fail every second while there is no
                # leader. Don't log a full queue at all: it is normal when thousands of leases become free together.
                if str(error) != self._problem and not isinstance(error, errors.Overloaded):
                    log.info("lease %s cannot be claimed yet: %s", self._key, error)
                self._problem = str(error)
                await asyncio.sleep(_REFUSED_PAUSE_SECONDS if isinstance(error, errors.Refused) else _PAUSE_SECONDS)

    def report(self) -> dict[str, object]:
        if self.responsibility is not None:
            return {"lease": str(self._key), "token": str(self.responsibility.token), "holds": True}
        return {"lease": str(self._key), "holds": False, **({"why": self._problem} if self._problem else {})}


def singular(manager_name: str, key: Key, duration_seconds: float) -> Manifold:
    """Return the manifold of a flag that is true while this controller holds the lease.

    `manager_name` is the name of the lease manager's manifold. If the dependency engine that runs this flag stops
    permanently, call `Manager.revoke` for the key afterwards, because the flag may have claimed the lease at the last
    moment.
    """
    return Manifold(lambda get: Singular(get(manager_name, Manager), key, duration_seconds), inputs=(manager_name,))


def responsibility(get: Getter, flag: str = "is-responsible") -> Responsibility:
    """Return the Responsibility of `flag`, for use in a manifold's `start`. Raises Missing if the lease is not held."""
    held = get(flag, Singular).responsibility
    if held is None:
        raise Missing(f"{flag} is false")
    return held


def is_responsible(flag: str = "is-responsible") -> Callable[[Manifold], Manifold]:
    """Return a decorator that makes a manifold run only while the `Singular` worker named `flag` holds its lease.

    The manifold's `start` gets the responsibility with `get(flag, Singular).responsibility`, and databases with
    `get(name, FencedDatabase)`. These databases reject writes once the responsibility has ended. Requesting a plain
    Database raises EngineError. A worker that raises Lost or Fenced is restarted when this controller regains the
    lease.
    """

    def decorate(manifold: Manifold) -> Manifold:
        def start(get: Getter) -> Worker:
            held = responsibility(get, flag)
            return _ResponsibleWorker(manifold.start(_fenced_getter(get, held)), held)

        def output(worker: Any) -> object:
            return manifold.output(worker.worker)

        inputs = manifold.inputs if flag in manifold.inputs else (*manifold.inputs, flag)
        return dataclasses.replace(manifold, inputs=inputs, start=start, output=output)

    return decorate


def _fenced_getter(get: Getter, responsibility: Responsibility) -> Getter:
    """Wrap `get` so that it hands out databases only as FencedDatabase, tied to this responsibility."""

    def get_fenced[T](name: str, kind: type[T]) -> T:
        if kind is FencedDatabase:
            return cast(T, responsibility.fenced(get(name, Database)))
        output = get(name, kind)
        if isinstance(output, Database):
            raise EngineError(
                f"a single-instance worker cannot get {name} as a plain Database, because a former holder could still"
                f' write to it: use get("{name}", FencedDatabase), which reads and writes'
            )
        return output

    return get_fenced


class _ResponsibleWorker:
    def __init__(self, worker: Worker, responsibility: Responsibility) -> None:
        self.worker = worker
        self._responsibility = responsibility
        self.report = getattr(worker, "report", None)

    def keeping_lease(self) -> contextlib.ExitStack:
        """Return a context manager that keeps the lease in use, for work that outlasts `run`."""
        stack = contextlib.ExitStack()
        with contextlib.suppress(Lost):  # `run` handles that.
            stack.enter_context(self._responsibility.in_use())
        return stack

    async def run(self) -> None:
        try:
            with self._responsibility.in_use():
                await self.worker.run()
        except (Lost, Fenced) as error:
            raise Bounce(str(error)) from error
