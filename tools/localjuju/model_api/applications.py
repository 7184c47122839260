"""The facades for applications, their units and their machines."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import yaml

from localjuju.client import ClientError
from localjuju.model_api import facade, shapes
from localjuju.model_api.facade import APIError, Caller, Facade, Params

# These are rejected, because ignoring them would deploy something other than what was requested.
_UNSUPPORTED = ("storage", "attach-storage", "resources", "devices")


async def deploy(caller: Caller, params: Params) -> dict[str, Any]:
    async def deploy_application(app: Any) -> None:
        _refuse_placement(app.get("placement"))
        for key in _UNSUPPORTED:
            if app.get(key):
                raise APIError(f"localjuju does not support {key}", facade.NOT_IMPLEMENTED)
        name = app["application"]
        config = (yaml.safe_load(app.get("config-yaml") or "") or {}).get(name) or {}
        # `trust` grants access to cloud credentials, which localjuju does not have.
        options = {key: _text(value) for key, value in config.items() if key != "trust"}
        await caller.model.ask(
            "deploy",
            path=app["charm-url"],
            name=name,
            units=app.get("num-units") or 0,
            bind=app.get("endpoint-bindings") or {},
            config=options,
        )

    return {"results": await facade.for_each(params.get("applications"), deploy_application)}


async def set_charm(caller: Caller, params: Params) -> dict[str, Any]:
    await caller.model.ask("refresh", app=params["application"], path=params["charm-url"])
    return {}


async def charm_origin(caller: Caller, params: Params) -> dict[str, Any]:
    app = await caller.model.application(params["application"])
    return {"url": shapes.charm_url(app), "charm-origin": {"source": "local", "type": "charm", "base": app["base"]}}


async def add_units(caller: Caller, params: Params) -> dict[str, Any]:
    _refuse_placement(params.get("placement"))
    added = await caller.model.ask("add-unit", app=params["application"], units=params.get("num-units") or 1)
    return {"units": added["units"]}


async def destroy_units(caller: Caller, params: Params) -> dict[str, Any]:
    # Use a single call, so that forcibly removed units do not see each other depart.
    names = [facade.untag(unit["unit-tag"], "unit") for unit in params["units"]]
    await caller.model.ask("remove-unit", units=names, **_force_options(params["units"]))
    return {"results": [{"info": {}} for _ in names]}


async def destroy_applications(caller: Caller, params: Params) -> dict[str, Any]:
    async def destroy_application(app: Any) -> dict[str, Any]:
        name = facade.untag(app["application-tag"], "application")
        removed = await caller.model.ask("remove-application", app=name, **_force_options([app]))
        return {"info": {"destroyed-units": [{"tag": _unit_tag(unit)} for unit in removed["units"]]}}

    return {"results": await facade.for_each(params.get("applications"), destroy_application)}


def _force_options(entities: list[Params]) -> dict[str, bool]:
    """Return `force` and `no_wait` for a removal. The API expresses --no-wait as a `max-wait` of zero."""
    forced_entities = [entity for entity in entities if entity.get("force")]
    return {"force": bool(forced_entities), "no_wait": any(entity.get("max-wait") == 0 for entity in forced_entities)}


async def destroy_machines(caller: Caller, params: Params) -> dict[str, Any]:
    """Forcibly remove each machine's unit. A machine exists only as long as its unit does."""
    status = await caller.model.ask("status")
    unit_by_machine = {
        unit["machine"]: name for app in status["applications"].values() for name, unit in app["units"].items()
    }

    async def destroy_machine(tag: str) -> dict[str, Any]:
        machine = facade.untag(tag, "machine")
        if machine not in unit_by_machine:
            raise ClientError(f"machine {machine} not found")
        if not params.get("force"):
            raise APIError(
                f'machine {machine} has unit "{unit_by_machine[machine]}" assigned', "machine has assigned units"
            )
        await caller.model.ask("remove-unit", units=[unit_by_machine[machine]], force=True, no_wait=True)
        return {"info": {"machine-id": machine, "destroyed-units": [{"tag": _unit_tag(unit_by_machine[machine])}]}}

    return {"results": await facade.for_each(params.get("machine-tags"), destroy_machine)}


async def get(caller: Caller, params: Params) -> dict[str, Any]:
    name = params["application"]
    app = await caller.model.application(name)
    return {
        "application": name,
        "charm": app["charm-name"],
        "config": (await caller.model.ask("config", app=name))["settings"],
        "application-config": {},
        "constraints": {},
        "base": app["base"],
        "endpoint-bindings": app["endpoint-bindings"],
    }


async def set_configs(caller: Caller, params: Params) -> dict[str, Any]:
    async def set_config(change: Any) -> None:
        settings = {key: _text(value) for key, value in (change.get("config") or {}).items()}
        await caller.model.ask("config", app=change["application"], changes=settings)

    return {"results": await facade.for_each(_arguments(params), set_config)}


async def unset_configs(caller: Caller, params: Params) -> dict[str, Any]:
    async def unset_config(change: Any) -> None:
        await caller.model.ask("config", app=change["application"], reset=change["options"])

    return {"results": await facade.for_each(_arguments(params), unset_config)}


async def resolve_units(caller: Caller, params: Params) -> dict[str, Any]:
    async def resolve_unit(entity: Any) -> None:
        unit = facade.untag(entity["tag"], "unit")
        await caller.model.ask("resolve", unit=unit, retry=bool(params.get("retry")))

    return {"results": await facade.for_each(params["tags"]["entities"], resolve_unit)}


def _arguments(params: Params) -> Sequence[Any]:
    """Return `args`, which python-libjuju writes as `Args`."""
    arguments: Sequence[Any] = params.get("args") or params.get("Args") or ()
    return arguments


def _refuse_placement(placement: Any) -> None:
    if placement:
        raise APIError("localjuju places each unit on a machine of its own", facade.NOT_IMPLEMENTED)


def _text(value: Any) -> str:
    """Format an option's value as it would be written on the command line."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def _unit_tag(unit: str) -> str:
    return f"unit-{unit.replace('/', '-')}"


FACADES = (
    Facade(
        "Application",
        20,
        {
            "Deploy": deploy,
            "SetCharm": set_charm,
            "GetCharmURLOrigin": charm_origin,
            "AddUnits": add_units,
            "DestroyUnit": destroy_units,
            "DestroyApplication": destroy_applications,
            "Get": get,
            "SetConfigs": set_configs,
            "UnsetApplicationsConfig": unset_configs,
            "ResolveUnitErrors": resolve_units,
        },
    ),
    # `Application.refresh` looks this facade up, but only calls it for Charmhub charms.
    Facade("Charms", 6, {}),
    Facade("MachineManager", 10, {"DestroyMachineWithParams": destroy_machines}),
)
