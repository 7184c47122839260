"""The Action facade. Clients enqueue actions and fetch the results later."""

from __future__ import annotations

import functools
from typing import Any

from localjuju.model_api import facade, shapes
from localjuju.model_api.facade import APIError, Caller, Facade, Params

# How long to wait for a task's result. An action that takes longer keeps running.
_MAX_SECONDS = 3600.0
_RESPONSE_MARGIN_SECONDS = 10.0


async def enqueue(caller: Caller, params: Params) -> dict[str, Any]:
    async def enqueue_action(action: Any) -> dict[str, Any]:
        unit, name = facade.untag(action["receiver"], "unit"), action["name"]
        parameters = action.get("parameters") or {}
        definitions = await _defined_actions(caller, unit.partition("/")[0])
        if name not in definitions:
            raise APIError(f'action "{name}" not defined on unit "{unit}"', facade.NOT_FOUND)
        timeouts = {"deadline_seconds": _MAX_SECONDS, "wait_seconds": _MAX_SECONDS}
        run = functools.partial(
            caller.model.ask, "run", **timeouts, unit=unit, action=name, params=parameters, typed=True
        )
        return shapes.action_result(caller.model.operations.start(unit, name, parameters, run))

    return {"operation": "operation-0", "actions": await facade.for_each(params.get("actions"), enqueue_action)}


async def run_commands(caller: Caller, params: Params) -> dict[str, Any]:
    """Enqueue a shell command on the given units and on all units of the given applications."""
    units = list(params.get("units") or ())
    for name in params.get("applications") or ():
        units += (await caller.model.application(name))["units"]
    # The API counts a timeout in nanoseconds.
    seconds = (params.get("timeout") or 0) / 1e9 or _MAX_SECONDS

    async def enqueue_command(unit: str) -> dict[str, Any]:
        request = {"unit": unit, "command": params["commands"], "wait_seconds": seconds}
        run = functools.partial(
            caller.model.ask, "exec", deadline_seconds=seconds + _RESPONSE_MARGIN_SECONDS, **request
        )
        return shapes.action_result(caller.model.operations.start(unit, "juju-exec", {}, run))

    return {"operation": "operation-0", "actions": await facade.for_each(units, enqueue_command)}


async def results(caller: Caller, params: Params) -> dict[str, Any]:
    async def get_result(entity: Any) -> dict[str, Any]:
        number = facade.untag(entity["tag"], "action")
        if number not in caller.model.operations.actions:
            raise APIError(f'action "{number}" not found', facade.NOT_FOUND)
        return shapes.action_result(caller.model.operations.actions[number])

    return {"results": await facade.for_each(params.get("entities"), get_result)}


async def of_applications(caller: Caller, params: Params) -> dict[str, Any]:
    async def describe_actions(entity: Any) -> dict[str, Any]:
        definitions = await _defined_actions(caller, facade.untag(entity["tag"], "application"))
        specs = {
            name: {"description": spec.get("description", ""), "params": spec} for name, spec in definitions.items()
        }
        return {"application-tag": entity["tag"], "actions": specs}

    return {"results": await facade.for_each(params.get("entities"), describe_actions)}


async def _defined_actions(caller: Caller, application: str) -> dict[str, Any]:
    definitions: dict[str, Any] = await caller.model.ask("actions", app=application)
    return definitions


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
