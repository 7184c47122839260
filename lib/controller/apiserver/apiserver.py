"""The api-server manifold: serves this controller's API at the address and port in controller.conf.

The worker restarts when the address or port changes. The API is only served if TLS is enabled. TLS can only be disabled
if all controllers run on one machine.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any, Final

import msgspec

from controller.api import passwords, registration
from controller.api.certificate import ExternalCertificate, ServerCertificate
from controller.api.registration import Registration
from controller.api.scopes import HostPort
from controller.apiserver.domain import Domain, ThisController
from controller.apiserver.pages import Sources
from controller.apiserver.server import Server, listen
from controller.apiserver.users import UserStore
from controller.domain.addresses.controller_config import ControllerConfig
from controller.domain.addresses.published import PublishedAddresses
from controller.domain.history import events
from controller.domain.machines.agent_secrets import AgentSecrets
from controller.domain.models.service import Models
from controller.domain.presence.reporter import PresenceReporter
from controller.engine import Bounce
from controller.node import Databases
from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.conf import ControllerConf, is_loopback
from dbaccessor.member.reporting.charm_hooks import CharmHooks
from dbaccessor.network.tls import cert_files
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

NAME: Final = "api-server"
_REGISTRATION_SECONDS: Final = 24 * 3600

_POLL_SECONDS: Final = 1.0
_CONF_SECONDS: Final = 0.25

type Conf = Callable[[], ControllerConf | None]


class ClientDetails(msgspec.Struct, frozen=True, rename="kebab"):
    """What a client needs for its first login, apart from a user and password. Each endpoint is host:port."""

    controller_uuid: str
    api_endpoints: tuple[str, ...]
    ca_cert: str

    @property
    def digest(self) -> str:
        return hashlib.sha256(msgspec.json.encode(self)).hexdigest()[:16]


class DetailsForCharm:
    """Provides the ClientDetails that the charm passes on to related applications.

    The charm can only pass on new details in a hook, so each hook reports a digest of the details that it passed on.
    While that digest differs from the current one, `hooks` requests another hook.
    """

    def __init__(self, controller: ThisController, addresses: PublishedAddresses, hooks: CharmHooks) -> None:
        self._controller = controller
        self._addresses = addresses
        self._hooks = hooks

    async def present(self) -> ClientDetails:
        """Return the current details. Raises DbAccessorError."""
        ca_cert = self._controller.ca_cert()
        servers = await self._addresses.for_clients()
        endpoints = tuple(str(address) for group in servers for address in group)
        return ClientDetails(self._controller.cluster_uuid, endpoints, ca_cert)

    async def run(self) -> None:
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            try:
                if self._hooks.clients is not None:  # None means that no application is related.
                    self._hooks.current_clients_digest = (await self.present()).digest
            except errors.DbAccessorError as error:
                log.debug("cannot determine the API addresses for the charm: %s", error)


class ApiServer:
    """The api-server worker. `conf` returns the current content of controller.conf."""

    def __init__(
        self,
        state_dir: Path,
        conf: Conf,
        databases: Databases,
        models: Models,
        sources: Sources,
        hooks: CharmHooks,
    ) -> None:
        self._conf = conf
        current = conf()
        self._served_endpoint = _endpoint(current)
        self._server: Server | None = None
        self._listening = ""
        if current is None or self._served_endpoint is None:
            return
        tls = state_dir / cert_files.DIRECTORY
        external = ExternalCertificate(tls / cert_files.API)
        certificate = ServerCertificate(Keyring(tls, current.controller_id), external)
        database = databases.database(CONTROLLER)
        self._controller = ThisController(databases, certificate)
        self._users = UserStore(
            database,
            lambda user: events.spool(state_dir, events.new(events.Kind.USER, "set a password", f"user {user}")),
        )
        self._addresses = PublishedAddresses(database, current.api_port)
        self._details = DetailsForCharm(self._controller, self._addresses, hooks)
        domain = Domain(
            self._controller, self._users, AgentSecrets(models), models, self._addresses, ControllerConfig(database)
        )
        self._server = Server(domain, sources, certificate.context)
        self._presence = PresenceReporter(database, current.controller_id, self._server.agents, self._server.hand_over)

    async def run(self) -> None:
        """Serve until cancelled. Raises OSError, or Bounce (a restart) when the configured address or port changes."""
        if self._server is None or self._served_endpoint is None:
            await self._until_endpoint_changes()
        else:
            with listen(*self._served_endpoint) as listener:
                self._listening = str(HostPort(*listener.getsockname()[:2]))
                log.info("serving the API at %s", self._listening)
                async with asyncio.TaskGroup() as group:
                    workers = (
                        self._server.run(listener),
                        self._addresses.run(),
                        self._details.run(),
                        self._presence.run(),
                    )
                    tasks = [group.create_task(worker) for worker in workers]
                    await self._until_endpoint_changes()
                    for task in tasks:
                        task.cancel()
        raise Bounce("the address or port in controller.conf changed")

    @property
    def address_notes(self) -> tuple[str, ...]:
        return () if self._server is None else self._addresses.notes

    def has_announced(self, controller_ids: Iterable[str]) -> bool:
        """Return whether the connected agents should know these controllers' addresses by now."""
        return self._server is None or self._addresses.has_announced(controller_ids)

    def report(self) -> dict[str, Any]:
        """Return the server's report, or the reason why there is no API."""
        if self._server is None:
            return {"served": False, "reason": "TLS is off, and the API requires TLS"}
        newer_epoch = self._controller.newer_epoch
        return {
            "served": True,
            "listening": [self._listening] if self._listening else [],
            **self._server.report(),
            "presence-problem": self._presence.problem,
            "newer-epoch-heard": None if newer_epoch is None else newer_epoch.number,
        }

    async def add_user(self, user: str, access: str) -> dict[str, Any]:
        """Add a user, and return the registration string with which the user sets a password. Raises Refused."""
        return await self._create_registration(
            user, lambda secret_hash, valid_seconds: self._users.add(user, access, secret_hash, valid_seconds)
        )

    async def open_registration(self, user: str) -> dict[str, Any]:
        """Let this user set a password once, and return the registration string. Earlier strings become invalid."""
        return await self._create_registration(
            user, lambda secret_hash, valid_seconds: self._users.open_registration(user, secret_hash, valid_seconds)
        )

    async def _create_registration(self, user: str, store: Callable[[str, int], Awaitable[None]]) -> dict[str, Any]:
        self._require_server()
        details = await self._details.present()
        secret = passwords.new_secret()
        await store(passwords.hash_secret(secret), _REGISTRATION_SECONDS)
        invitation = Registration(
            user=user,
            secret=secret,
            controller_name=self._controller.name,
            controller_uuid=details.controller_uuid,
            ca_cert=details.ca_cert,
            addresses=details.api_endpoints,
        )
        return {"user": user, "registration": registration.render(invitation), "valid-seconds": _REGISTRATION_SECONDS}

    async def client_details(self) -> dict[str, Any]:
        """Return the details for related applications, and their digest. Raises DbAccessorError."""
        self._require_server()
        details = await self._details.present()
        return {**msgspec.to_builtins(details), "digest": details.digest}

    def _require_server(self) -> None:
        if self._server is None:
            raise errors.Refused(
                "users cannot log in: the API is disabled because controller.conf specifies `tls: off`"
            )

    async def _until_endpoint_changes(self) -> None:
        while _endpoint(self._conf()) == self._served_endpoint:
            await ticks.next_tick(_CONF_SECONDS)


def _endpoint(conf: ControllerConf | None) -> tuple[str, int] | None:
    """Return the address and port to bind, where "" means all addresses. Return None if the API must not be served."""
    if conf is None or conf.tls == "off":
        return None
    address = conf.local_address
    # A controller with a loopback address may share its machine with others, so it binds this address only. Any other
    # controller serves clients from all networks of its machine.
    return address if address is not None and is_loopback(address) else "", conf.api_port
