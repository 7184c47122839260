"""Runs each action that a client has enqueued in a task, and keeps its result for later requests."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from localjuju.client import ClientError

RUNNING, COMPLETED, FAILED = "running", "completed", "failed"


@dataclass
class Action:
    """One action on one unit, with the API's field names."""

    id: str
    unit: str
    name: str
    parameters: dict[str, Any]
    enqueued: float = field(default_factory=time.time)
    completed: float = 0.0
    status: str = RUNNING
    message: str = ""
    output: dict[str, Any] = field(default_factory=dict)
    log: list[str] = field(default_factory=list)


class Operations:
    """One model's actions, by id. On each change, the `changed` event is set and replaced with a new one."""

    def __init__(self) -> None:
        self.actions: dict[str, Action] = {}
        self.changed = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()

    def start(
        self, unit: str, name: str, parameters: dict[str, Any], run: Callable[[], Awaitable[dict[str, Any]]]
    ) -> Action:
        """Enqueue an action. `run` executes it and returns the outcome in the format of the daemon's `run` command."""
        action = Action(str(len(self.actions) + 1), unit, name, parameters)
        self.actions[action.id] = action
        task = asyncio.create_task(self._finish(action, run))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        self._notify()
        return action

    async def _finish(self, action: Action, run: Callable[[], Awaitable[dict[str, Any]]]) -> None:
        try:
            (outcome,) = (await run()).values()
            action.output, action.log = outcome["results"], outcome["log"]
            action.message = outcome.get("message", "")
            action.status = COMPLETED if outcome["status"] == COMPLETED else FAILED
        except ClientError as error:
            action.status, action.message = FAILED, str(error)
        action.completed = time.time()
        self._notify()

    def _notify(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()
