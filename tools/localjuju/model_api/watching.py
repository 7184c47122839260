"""The facades that show a whole model: FullStatus at once, and the AllWatcher change by change."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from localjuju.client import NotRunning
from localjuju.model_api import facade, model_config, shapes
from localjuju.model_api.facade import APIError, Caller, Facade, Params

_MAX_WAIT_SECONDS = 20.0
_ANSWER_SECONDS = 10.0
# python-libjuju fails if it is told that one of these is gone.
_NEVER_REMOVED = ("model", "action")

Delta = tuple[str, str, Mapping[str, Any]]
Entities = Mapping[tuple[str, str], Mapping[str, Any]]


class AllWatcher:
    """Reports every entity of a model first, then those that have changed."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._told: Entities = {}

    async def next(self) -> dict[str, Any]:
        """Return at least one delta. After the end of the model, all else in it is removed."""
        try:
            return {"deltas": await self._deltas()}
        except NotRunning:
            left = {key: data for key, data in self._told.items() if key[0] in _NEVER_REMOVED}
            deltas, self._told = differences(self._told, left), left
            if not deltas:
                await asyncio.Event().wait()  # The client closes the connection.
            return {"deltas": deltas}

    async def _deltas(self) -> list[Delta]:
        model = self._caller.model
        while True:
            operations = model.operations.changed
            seen = await model.ask("changed", revision=-1)
            found = {
                (kind, name): {"model-uuid": model.uuid, **data}
                for kind, name, data in shapes.entities(seen, model.uuid, await model_config.config(self._caller))
            }
            found |= {("action", a.id): shapes.action_entity(a) for a in model.operations.actions.values()}
            deltas = differences(self._told, found)
            self._told = found
            if deltas:
                return deltas
            await self._change(seen["revision"], operations)

    async def _change(self, revision: int, operations: asyncio.Event) -> None:
        """Return when the model or an operation changes."""
        wait = {"revision": revision, "wait_seconds": _MAX_WAIT_SECONDS}
        deadline = _MAX_WAIT_SECONDS + _ANSWER_SECONDS
        waits = {
            asyncio.create_task(self._caller.model.ask("changed", deadline_seconds=deadline, **wait)),
            asyncio.create_task(operations.wait()),
        }
        try:
            done, _ = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            for task in waits:
                task.cancel()


def differences(before: Entities, now: Entities) -> list[Delta]:
    """Return the deltas that lead from one view of a model to another: kind, `change` or `remove`, and data."""
    changed = [(key[0], "change", data) for key, data in now.items() if before.get(key) != data]
    removed = [(key[0], "remove", data) for key, data in before.items() if key not in now]
    return changed + removed


async def full_status(caller: Caller, params: Params) -> dict[str, Any]:
    if params.get("patterns"):
        raise APIError("localjuju can only show the status of the whole model", facade.NOT_IMPLEMENTED)
    return shapes.full_status(await caller.model.ask("changed", revision=-1))


async def watch_all(caller: Caller, params: Params) -> dict[str, Any]:
    return {"watcher-id": caller.add_watcher(AllWatcher(caller))}


async def watcher_next(caller: Caller, params: Params) -> dict[str, Any]:
    return await caller.watcher(params["id"]).next()


async def watcher_stop(caller: Caller, params: Params) -> dict[str, Any]:
    caller.remove_watcher(params["id"])
    return {}


FACADES = (
    Facade("Client", 8, {"FullStatus": full_status, "WatchAll": watch_all}),
    Facade("AllWatcher", 3, {"Next": watcher_next, "Stop": watcher_stop}),
)
