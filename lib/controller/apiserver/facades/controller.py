"""The cluster-level facades: Controller (settings, version, addresses and models) and HighAvailability."""

from __future__ import annotations

from typing import Any

import msgspec

from controller.api import messages, quorum
from controller.api.messages import Entities, Nothing, RPCError
from controller.apiserver.domain import Domain
from controller.apiserver.facade import ONLY_SUPERUSERS, Facade, Method, constant
from controller.apiserver.facades.model_manager import user_models
from controller.apiserver.session import Session
from dbaccessor.status import Status

# A client cannot set these keys: their values follow from how the cluster was set up.
_DERIVED = ("ca-cert", "controller-uuid", "controller-name")


class ConfigSet(msgspec.Struct, frozen=True):
    """The parameters of ConfigSet. An empty string or null unsets a key."""

    config: dict[str, str | int | bool | None] = {}


def facades(domain: Domain, status: quorum.AskStatus) -> tuple[Facade, ...]:
    async def config(_: Session, __: Nothing) -> dict[str, Any]:
        controller = domain.controller
        derived = dict(zip(_DERIVED, (controller.ca_cert(), controller.cluster_uuid, controller.name), strict=True))
        return {"config": {**await domain.config.config(), **derived}}

    async def config_set(caller: Session, params: ConfigSet) -> Nothing:
        if not caller.identity.is_superuser:
            raise RPCError(f"permission denied: {ONLY_SUPERUSERS}", messages.UNAUTHORIZED)
        read_only_keys = sorted(set(params.config) & set(_DERIVED))
        if read_only_keys:
            raise RPCError(f"{read_only_keys[0]} cannot be changed", messages.BAD_REQUEST)
        await domain.config.set({key: _setting_text(value) for key, value in params.config.items()})
        return Nothing()

    async def all_models(_: Session, __: Nothing) -> dict[str, Any]:
        return await user_models(domain)

    async def api_info(_: Session, params: Entities) -> dict[str, Any]:
        servers = await domain.addresses.for_clients()
        info = {"addresses": [str(a) for group in servers for a in group], "cacert": domain.controller.ca_cert()}
        return {"results": [info for _ in params.entities or ()]}

    async def access(caller: Session, params: Entities) -> dict[str, Any]:
        return {"results": [await _access_result(domain, caller, entity.tag) for entity in params.entities or ()]}

    methods = {
        "ControllerConfig": Method(Nothing, config),
        "ConfigSet": Method(ConfigSet, config_set),
        "AllModels": Method(Nothing, all_models),
        "ControllerVersion": constant({"version": messages.SERVER_VERSION, "git-commit": ""}),
        "ControllerAPIInfoForModels": Method(Entities, api_info),
        "GetControllerAccess": Method(Entities, access),
    }

    async def get_status(_: Session, __: Nothing) -> Status:
        return await status()

    return (
        Facade("Controller", 11, methods, users=True),
        # Status is our addition to Juju's facade. Like /introspection/cluster, it shows the status to superusers only.
        Facade("HighAvailability", 2, {"Status": Method(Nothing, get_status)}, users=True, superuser=True),
    )


async def _access_result(domain: Domain, caller: Session, tag: str) -> dict[str, Any]:
    if tag != caller.identity.tag and not caller.identity.is_superuser:
        return {"error": {"message": f"permission denied: {ONLY_SUPERUSERS}", "code": messages.UNAUTHORIZED}}
    user = await domain.users.user(tag.removeprefix("user-"))
    if user is None:
        return {"error": {"message": f"user {tag} not found", "code": messages.NOT_FOUND}}
    return {"result": {"user-tag": tag, "access": user.access}}


def _setting_text(value: str | int | bool | None) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    return "" if value is None else str(value)
