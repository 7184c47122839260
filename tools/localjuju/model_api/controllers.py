"""The facades for controller connections, which list, add and destroy models."""

from __future__ import annotations

from typing import Any

from localjuju.client import ClientError
from localjuju.model_api import facade, shapes
from localjuju.model_api.facade import APIError, Caller, Facade, Params
from localjuju.model_api.runs import ModelRun
from localjuju.models import CONTROLLER

CLOUD = "localjuju"


async def ping(caller: Caller, params: Params) -> dict[str, Any]:
    return {}


async def list_summaries(caller: Caller, params: Params) -> dict[str, Any]:
    return {"results": [{"result": _model(caller, run)} for run in await caller.controller.runs()]}


async def all_models(caller: Caller, params: Params) -> dict[str, Any]:
    return {
        "user-models": [
            {"model": {"name": run.name, "uuid": run.uuid, "type": "iaas", "owner-tag": shapes.OWNER}}
            for run in await caller.controller.runs()
        ]
    }


async def model_info(caller: Caller, params: Params) -> dict[str, Any]:
    async def info(entity: Any) -> dict[str, Any]:
        return {"result": _model(caller, await caller.controller.run(facade.untag(entity["tag"], "model")))}

    return {"results": await facade.for_each(params.get("entities"), info)}


async def create_model(caller: Caller, params: Params) -> dict[str, Any]:
    cloud = (params.get("cloud-tag") or f"cloud-{CLOUD}").removeprefix("cloud-")
    if cloud != CLOUD:
        raise APIError(f'cloud "{cloud}" not found', facade.NOT_FOUND)
    # No SSH server runs on the units, so the keys that a client sends are not needed.
    settings = {k: str(v) for k, v in (params.get("config") or {}).items() if k != "authorized-keys"}
    run = await caller.controller.add(params["name"])
    try:
        if settings:
            await run.ask("model-config", changes=settings, only_known=False)
    except ClientError:
        await caller.controller.remove(run.uuid)
        raise
    return _model(caller, run)


async def destroy_models(caller: Caller, params: Params) -> dict[str, Any]:
    async def destroy(model: Any) -> None:
        await caller.controller.remove(facade.untag(model["model-tag"], "model"))

    return {"results": await facade.for_each(params.get("models"), destroy)}


async def api_info(caller: Caller, params: Params) -> dict[str, Any]:
    info = {"addresses": [caller.controller.endpoint], "cacert": caller.controller.certificate}
    return {"results": [info for _ in params.get("entities") or ()]}


async def clouds(caller: Caller, params: Params) -> dict[str, Any]:
    return {"clouds": {f"cloud-{CLOUD}": {"type": "lxd", "auth-types": ["empty"], "regions": [{"name": "default"}]}}}


def _model(caller: Caller, run: ModelRun) -> dict[str, Any]:
    return {
        "name": run.name,
        "uuid": run.uuid,
        "type": "iaas",
        "controller-uuid": caller.controller.uuid,
        "is-controller": run.name == CONTROLLER,
        "provider-type": "lxd",
        "cloud-tag": f"cloud-{CLOUD}",
        "cloud-region": "default",
        "owner-tag": shapes.OWNER,
        "life": "alive",
        "status": {"status": "available"},
        "agent-version": caller.controller.version,
        "users": [],
        "machines": [],
        "counts": [],
    }


FACADES = (
    Facade("Pinger", 1, {"Ping": ping}),
    Facade("Cloud", 7, {"Clouds": clouds}),
    Facade("Controller", 12, {"AllModels": all_models, "ControllerAPIInfoForModels": api_info}),
    Facade(
        "ModelManager",
        10,
        {
            "ListModelSummaries": list_summaries,
            "ModelInfo": model_info,
            "CreateModel": create_model,
            "DestroyModels": destroy_models,
        },
    ),
)
