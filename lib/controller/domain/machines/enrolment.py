"""Creates the first agent.conf of a new machine, with its first secret.

The secret is created only once, in the transaction that records the start attempt. If the start is retried, the
provider keeps the files from the first request, which contain the secret. The database keeps the plaintext until the
machine has started, or until its agent replaces the secret at its first login.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from controller import local_machine
from controller.api import passwords
from controller.api.agent import agent_conf
from controller.api.certificate import ServerCertificate
from controller.api.messages import Servers
from controller.domain.addresses import published
from controller.domain.machines import agent_secrets, lifecycle, tables
from controller.domain.machines.lifecycle import Machine
from controller.domain.providers.interface import File
from controller.node import Databases
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.conf import ControllerConf
from dbaccessor.epoch import Epoch
from dbaccessor.network.tls import cert_files
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.network.tls.tls_contexts import Keyring


def tag_of(machine: Machine) -> str:
    return f"{tables.MACHINE_TAG}{machine.number}"


async def secret_of(tx: Transaction, machine: Machine) -> str:
    """Return the first secret of this machine's agent, or "" if the agent has replaced it. Create it if necessary."""
    stored = await tx.query("SELECT secret FROM machine_enrolment WHERE uuid = ?", (machine.uuid,))
    if stored.rows:
        return str(stored.rows[0][0])
    secret = passwords.new_secret()
    await tx.execute("INSERT INTO machine_enrolment (uuid, secret) VALUES (?, ?)", (machine.uuid, secret))
    await agent_secrets.set_secret(tx, tag_of(machine), passwords.hash_secret(secret))
    return secret


async def forget_secret(tx: Transaction, machine: Machine) -> None:
    """Delete the plaintext of the agent's first secret. Its hash is kept, so the agent can still log in."""
    await tx.execute("DELETE FROM machine_enrolment WHERE uuid = ?", (machine.uuid,))


async def replace_secret(tx: Transaction, number: int, secret_hash: str) -> Machine:
    """Replace the secret of this machine's agent, invalidating the old one. Return the machine. Raises Refused."""
    machine = (await tables.of_numbers(tx, [number])).get(number)
    if machine is None:
        raise errors.Refused(f"there is no machine {number} in this model: see `hactl machines`")
    if reason := lifecycle.why_no_new_file(machine):
        raise errors.Refused(reason)
    await agent_secrets.set_secret(tx, tag_of(machine), secret_hash)
    return machine


async def revoke_login(tx: Transaction, machine: Machine) -> None:
    await forget_secret(tx, machine)
    await tx.execute("DELETE FROM agent_secret WHERE tag = ?", (tag_of(machine),))


@dataclass(frozen=True)
class Draft:
    """A template for the agent.conf files of a model's new agents, with everything except the tag and the secret."""

    model_uuid: str
    controller_uuid: str
    cacert: str
    servers: Servers
    epoch: Epoch | None

    def text(self, machine: Machine, secret: str) -> str:
        conf = agent_conf.new(
            tag_of(machine),
            controller=f"controller-{self.controller_uuid}",
            model=f"model-{self.model_uuid}",
            cacert=self.cacert,
            oldpassword=secret,
            controllers=self.servers,
            epoch=self.epoch,
        )
        return conf.text

    def file(self, machine: Machine, secret: str) -> File:
        return File(f"{local_machine.STATE_DIR}/{agent_conf.FILE_NAME}", self.text(machine, secret))


class Enrolment:
    """Creates the `Draft`, a template for the agent.conf of new agents. `conf` returns the parsed controller.conf."""

    def __init__(self, databases: Databases, state_dir: Path, conf: Callable[[], ControllerConf | None]) -> None:
        self._databases = databases
        self._state_dir = state_dir
        self._conf = conf
        self._certificate: ServerCertificate | None = None

    async def draft(self, model_uuid: str) -> Draft | None:
        """Return this model's template for agent.conf, or None if TLS and thus the API are off. Raises NotReady."""
        conf = self._conf()
        if conf is None:
            raise errors.NotReady("controller.conf does not exist yet")
        if conf.tls == "off":
            return None
        if self._certificate is None:
            self._certificate = ServerCertificate(Keyring(self._state_dir / cert_files.DIRECTORY, conf.controller_id))
        try:
            cacert = self._certificate.authorities()
        except BadCredentials as error:
            raise errors.NotReady(f"{error}; {error.remedy}") from error
        database = self._databases.database(CONTROLLER)
        servers = await published.PublishedAddresses(database, conf.api_port).for_agents()
        if not any(servers):
            raise errors.NotReady("no controller has an address that a new agent could dial")
        return Draft(model_uuid, self._databases.identity.cluster_uuid, cacert, servers, self._databases.epoch)
