"""The facade for a charm's actions. They are enqueued, and clients ask for their results later."""

from __future__ import annotations

import functools
from typing import Any

from localjuju.model_api import facade, shapes
from localjuju.model_api.facade import APIError, Caller, Facade, Params

# The hook timeout of the model ends an action before.
_MAX_SECONDS = 3600.0
_ANSWER_SECONDS = 10.0


async def enqueue(caller: Caller, params: Params) -> dict[str, Any]:
    async def one(action: Any) -> dict[str, Any]:
        unit, name = facade.untag(action["receiver"], "unit"), action["name"]
        parameters = action.get("parameters") or {}
        known = await _known(caller, unit.partition("/")[0])
        if name not in known:
            raise APIError(f'action "{name}" not defined on unit "{unit}"', facade.NOT_FOUND)
        waits = {"deadline_seconds": _MAX_SECONDS, "wait_seconds": _MAX_SECONDS}
        run = functools.partial(caller.model.ask, "run", **waits, unit=unit, action=name, params=parameters, typed=True)
        return shapes.action_result(caller.model.operations.start(unit, name, parameters, run))

    return {"operation": "operation-0", "actions": await facade.for_each(params.get("actions"), one)}


async def run_commands(caller: Caller, params: Params) -> dict[str, Any]:
    """Enqueue a shell's command line on units, and on all units of applications."""
    units = list(params.get("units") or ())
    for name in params.get("applications") or ():
        units += (await caller.model.application(name))["units"]
    # The API counts a timeout in nanoseconds.
    seconds = (params.get("timeout") or 0) / 1e9 or _MAX_SECONDS

    async def one(unit: str) -> dict[str, Any]:
        asked = {"unit": unit, "command": params["commands"], "wait_seconds": seconds}
        run = functools.partial(caller.model.ask, "exec", deadline_seconds=seconds + _ANSWER_SECONDS, **asked)
        return shapes.action_result(caller.model.operations.start(unit, "juju-exec", {}, run))

    return {"operation": "operation-0", "actions": await facade.for_each(units, one)}


async def results(caller: Caller, params: Params) -> dict[str, Any]:
    async def one(entity: Any) -> dict[str, Any]:
        number = facade.untag(entity["tag"], "action")
        if number not in caller.model.operations.actions:
            raise APIError(f'action "{number}" not found', facade.NOT_FOUND)
        return shapes.action_result(caller.model.operations.actions[number])

    return {"results": await facade.for_each(params.get("entities"), one)}


async def of_applications(caller: Caller, params: Params) -> dict[str, Any]:
    async def one(entity: Any) -> dict[str, Any]:
        known = await _known(caller, facade.untag(entity["tag"], "application"))
        specs = {name: {"description": spec.get("description", ""), "params": spec} for name, spec in known.items()}
        return {"application-tag": entity["tag"], "actions": specs}

    return {"results": await facade.for_each(params.get("entities"), one)}


async def _known(caller: Caller, application: str) -> dict[str, Any]:
    known: dict[str, Any] = await caller.model.ask("actions", app=application)
    return known


FACADES = (
    Facade(
        "Action",
        7,
        {
            "EnqueueOperation": enqueue,
            "Run": run_commands,
            "Actions": results,
            "ApplicationsCharmsActions": of_applications,
        },
    ),
)
