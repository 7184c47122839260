"""The facades for agents: Machiner for the controllers' addresses and CA certificates, and Agent for passwords."""

from __future__ import annotations

from controller.api import messages, passwords
from controller.api.messages import Nothing
from controller.apiserver.domain import Domain
from controller.apiserver.facade import Facade, Method
from controller.apiserver.session import Session

# An agent's password should have 128 random bits, which are 22 characters in base64. The minimum is a little lower.
_MIN_CHARACTERS = 20
_MAX_CHARACTERS = 256


def facades(domain: Domain) -> tuple[Facade, ...]:
    async def host_ports(_: Session, __: Nothing) -> messages.HostPortsResult:
        return messages.HostPortsResult(await domain.addresses.for_agents())

    async def addresses(_: Session, __: Nothing) -> dict[str, list[str]]:
        return {"result": [str(a) for group in await domain.addresses.for_agents() for a in group]}

    async def watch(caller: Session, _: Nothing) -> messages.NotifyWatchResult:
        return messages.NotifyWatchResult(caller.add_watcher(domain.addresses.watch()))

    async def ca_cert(_: Session, __: Nothing) -> messages.BytesResult:
        return messages.BytesResult(domain.controller.ca_cert().encode())

    async def set_passwords(caller: Session, params: messages.EntityPasswords) -> messages.ErrorResults:
        model = caller.model_uuid
        tag = caller.identity.tag
        address = caller.address
        return await caller.change_password(
            params,
            _hash_password,
            lambda new, old: domain.agents.set_secret_hash(model, tag, new, address, instead_of=old),
        )

    machiner = {
        "APIHostPorts": Method(Nothing, host_ports),
        "APIAddresses": Method(Nothing, addresses),
        "WatchAPIHostPorts": Method(Nothing, watch),
        "CACert": Method(Nothing, ca_cert),
    }
    return (
        Facade("Machiner", 5, machiner, agents=True),
        Facade("Agent", 3, {"SetPasswords": Method(messages.EntityPasswords, set_passwords)}, agents=True),
    )


async def _hash_password(password: str) -> str:
    if not _MIN_CHARACTERS <= len(password) <= _MAX_CHARACTERS:
        message = f"an agent's password must have {_MIN_CHARACTERS} to {_MAX_CHARACTERS} characters"
        raise messages.RPCError(message, messages.NOT_VALID)
    return passwords.hash_secret(password)
