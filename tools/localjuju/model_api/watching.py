"""The facades that report a whole model: FullStatus as a snapshot, and the AllWatcher incrementally."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from localjuju.client import NotRunning
from localjuju.model_api import facade, model_config, shapes
from localjuju.model_api.facade import APIError, Caller, Facade, Params

_MAX_WAIT_SECONDS = 20.0
_RESPONSE_MARGIN_SECONDS = 10.0
# python-libjuju fails on a `remove` delta for these kinds.
_NEVER_REMOVED = ("model", "action")

Delta = tuple[str, str, Mapping[str, Any]]
Entities = Mapping[tuple[str, str], Mapping[str, Any]]


class AllWatcher:
    """Reports every entity of a model first, then those that have changed."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._reported: Entities = {}

    async def next(self) -> dict[str, Any]:
        """Wait for at least one delta. Once the model is destroyed, report its contents as removed."""
        try:
            return {"deltas": await self._deltas()}
        except NotRunning:
            remaining = {key: data for key, data in self._reported.items() if key[0] in _NEVER_REMOVED}
            deltas, self._reported = differences(self._reported, remaining), remaining
            if not deltas:
                await asyncio.Event().wait()  # The client closes the connection.
            return {"deltas": deltas}

    async def _deltas(self) -> list[Delta]:
        model = self._caller.model
        while True:
            operations = model.operations.changed
            snapshot = await model.ask("changed", revision=-1)
            entities = {
                (kind, name): {"model-uuid": model.uuid, **data}
                for kind, name, data in shapes.entities(snapshot, model.uuid, await model_config.config(self._caller))
            }
            entities |= {("action", a.id): shapes.action_entity(a) for a in model.operations.actions.values()}
            deltas = differences(self._reported, entities)
            self._reported = entities
            if deltas:
                return deltas
            await self._wait_for_change(snapshot["revision"], operations)

    async def _wait_for_change(self, revision: int, operations: asyncio.Event) -> None:
        """Wait until the model or an operation changes."""
        wait = {"revision": revision, "wait_seconds": _MAX_WAIT_SECONDS}
        deadline = _MAX_WAIT_SECONDS + _RESPONSE_MARGIN_SECONDS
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
