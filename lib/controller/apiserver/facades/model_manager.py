"""The model facades: ModelManager lists and describes models, and Cloud describes the cloud that they all share."""

from __future__ import annotations

from typing import Any

from controller.api import messages
from controller.api.messages import Entities, Nothing
from controller.apiserver.domain import Domain
from controller.apiserver.facade import Facade, Method, constant
from controller.apiserver.session import Session
from controller.domain.models.model import CONTROLLER, Model

# The owner shown for a model that has none, such as one from `hactl add-model`. Juju's clients require an owner.
_OWNER = "admin"
_CLOUD = "cloud-ha-controller"
_CLOUD_TYPE = "manual"
_CLOUD_DETAILS = {"type": _CLOUD_TYPE, "auth-types": ["empty"], "regions": [{"name": "default"}]}


def facades(domain: Domain) -> tuple[Facade, ...]:
    """Return both facades. Every user sees every model, because per-model access control is not supported."""

    async def summaries(caller: Session, _: Nothing) -> dict[str, Any]:
        models = await domain.models.all()
        return {"results": [{"result": _summary(domain, model, caller.identity.is_superuser)} for model in models]}

    async def list_models(_: Session, __: Nothing) -> dict[str, Any]:
        return await user_models(domain)

    async def info(caller: Session, params: Entities) -> dict[str, Any]:
        models_by_tag = {f"model-{m.uuid}": m for m in await domain.models.all()}
        return {"results": [_info(domain, models_by_tag.get(e.tag), e.tag, caller) for e in params.entities or ()]}

    methods = {
        "ListModelSummaries": Method(Nothing, summaries),
        "ListModels": Method(Nothing, list_models),
        "ModelInfo": Method(Entities, info),
    }

    async def clouds(_: Session, params: Entities) -> dict[str, Any]:
        return {
            "results": [
                {"cloud": _CLOUD_DETAILS} if e.tag == _CLOUD else _not_found(e.tag) for e in params.entities or ()
            ]
        }

    cloud_methods = {
        "Clouds": constant({"clouds": {_CLOUD: _CLOUD_DETAILS}}),
        "Cloud": Method(Entities, clouds),
        "DefaultCloud": constant({"result": _CLOUD}),
    }
    return Facade("ModelManager", 9, methods, users=True), Facade("Cloud", 7, cloud_methods, users=True)


async def user_models(domain: Domain) -> dict[str, Any]:
    """Return all models, in the response format of ListModels and AllModels."""
    return {
        "user-models": [
            {"model": {"name": m.name, "uuid": m.uuid, "type": "iaas", "owner-tag": f"user-{m.owner or _OWNER}"}}
            for m in await domain.models.all()
        ]
    }


def _info(domain: Domain, model: Model | None, tag: str, caller: Session) -> dict[str, Any]:
    if model is None:
        return _not_found(tag)
    return {"result": {**_summary(domain, model, caller.identity.is_superuser), "machines": [], "users": []}}


def _summary(domain: Domain, model: Model, superuser: bool) -> dict[str, Any]:
    return {
        "name": model.name,
        "uuid": model.uuid,
        "type": "iaas",
        "controller-uuid": domain.controller.cluster_uuid,
        "is-controller": model.name == CONTROLLER,
        "provider-type": _CLOUD_TYPE,
        "cloud-tag": _CLOUD,
        "owner-tag": f"user-{model.owner or _OWNER}",
        "life": model.life,
        "user-access": "admin" if superuser else "read",
        "agent-version": messages.SERVER_VERSION,
        "counts": [],
        "status": {"status": "available" if model.life == "alive" else "destroying", "info": "", "since": None},
        "sla": {"level": "", "owner": ""},
    }


def _not_found(tag: str) -> dict[str, Any]:
    return {"error": {"message": f"{tag} not found", "code": messages.NOT_FOUND}}
