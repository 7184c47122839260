"""The ModelConfig facade."""

from __future__ import annotations

from typing import Any

from localjuju.model_api.facade import Caller, Facade, Params


async def model_get(caller: Caller, params: Params) -> dict[str, Any]:
    return {"config": {k: {"value": v, "source": "model"} for k, v in (await config(caller)).items()}}


async def model_set(caller: Caller, params: Params) -> dict[str, Any]:
    changes = {key: str(value) for key, value in params["config"].items()}
    await caller.model.ask("model-config", changes=changes, only_known=False)
    return {}


async def get_constraints(caller: Caller, params: Params) -> dict[str, Any]:
    return {"constraints": {}}


async def config(caller: Caller) -> dict[str, str]:
    """Return the settings of the connection's model as strings, with durations in Juju's format."""
    settings = await caller.model.ask("model-config")
    return {
        "name": caller.model.name,
        "uuid": caller.model.uuid,
        "type": "lxd",
        "agent-version": caller.controller.version,
        **{key: f"{value:g}s" if isinstance(value, float) else str(value) for key, value in settings.items()},
    }


FACADES = (
    Facade(
        "ModelConfig",
        3,
        {"ModelGet": model_get, "ModelSet": model_set, "GetModelConstraints": get_constraints},
    ),
)
