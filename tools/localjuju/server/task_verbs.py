"""The daemon's commands that run a task on a unit: an action, or a command in a hook context."""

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
    """A mixin for `localjuju.server.verbs.Verbs`."""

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
        """Run an action. Unless `typed` is set, parameters are strings to convert to the types in actions.yaml."""
        target_unit = self._daemon.agent(unit).unit
        try:
            values = actions.parameters(target_unit.charm.actions, action, params or {}, typed=typed)
        except actions.BadParameters as error:
            raise Refused(str(error)) from None
        return await self._run_task(target_unit, ActionRun(self._next_task_id(), action, values), "", wait_seconds)

    async def do_exec(self, unit: str, command: str, wait_seconds: float = 300.0) -> dict[str, Any]:
        """Run a shell command in the unit's hook context, like juju-exec on its host."""
        return await self._run_task(
            self._daemon.agent(unit).unit, ActionRun(self._next_task_id(), "", {}), command, wait_seconds
        )

    def _next_task_id(self) -> str:
        self._operations += 1
        return str(self._operations)

    async def _run_task(self, unit: Unit, run: ActionRun, command: str, wait_seconds: float) -> dict[str, Any]:
        """Run a task and return its result in Juju's format. The status is `running` if the wait timed out."""
        done: asyncio.Future[tuple[int, str, str]] = asyncio.get_running_loop().create_future()
        enqueued = self._daemon.model.clock()
        self._daemon.agents[unit.name].submit(Job(None if command else run, command, done, run.id, wait_seconds))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_seconds):
                await done
        outcome = done.result() if done.done() and not done.cancelled() else None
        return {unit.name: view.task(unit, run, outcome, (enqueued, self._daemon.model.clock()))}
