"""Carries out the daemon's commands that run a task on a unit: an action, or a command in a hook context."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from localjuju.hooks.context import ActionRun
from localjuju.server import view
from localjuju.server.agent import Job
from localjuju.server.daemon import Daemon
from localjuju.state import actions
from localjuju.state.entities import Unit
from localjuju.state.model import Refused


class TaskVerbs:
    """A part of `localjuju.server.verbs.Verbs`."""

    _daemon: Daemon
    _operations = 0

    async def do_actions(self, app: str) -> dict[str, dict[str, Any]]:
        """Return the actions of an application's charm, as its actions.yaml describes them."""
        return dict(self._daemon.model.app(app).charm.actions)

    async def do_run(
        self,
        unit: str,
        action: str,
        params: dict[str, Any] | None = None,
        typed: bool = False,
        wait_seconds: float = 60.0,
    ) -> dict[str, Any]:
        """Run an action. Unless `typed`, all parameters are text, and get the types that actions.yaml names."""
        found = self._daemon.agent(unit).unit
        try:
            values = actions.parameters(found.charm.actions, action, params or {}, typed=typed)
        except actions.BadParameters as error:
            raise Refused(str(error)) from None
        return await self._task(found, ActionRun(self._next_task(), action, values), "", wait_seconds)

    async def do_exec(self, unit: str, command: str, wait_seconds: float = 300.0) -> dict[str, Any]:
        """Let a shell run a command line in a context of the unit, as juju-exec does there."""
        return await self._task(
            self._daemon.agent(unit).unit, ActionRun(self._next_task(), "", {}), command, wait_seconds
        )

    def _next_task(self) -> str:
        self._operations += 1
        return str(self._operations)

    async def _task(self, unit: Unit, run: ActionRun, command: str, wait_seconds: float) -> dict[str, Any]:
        """Return the result in Juju's shape. Its status is `running` if the task has not ended in time."""
        done: asyncio.Future[tuple[int, str, str]] = asyncio.get_running_loop().create_future()
        enqueued = self._daemon.model.clock()
        self._daemon.agents[unit.name].submit(Job(None if command else run, command, done, run.id))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_seconds):
                await done
        ended = done.result() if done.done() and not done.cancelled() else None
        return {unit.name: view.task(unit, run, ended, (enqueued, self._daemon.model.clock()))}
