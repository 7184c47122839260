"""What the API server needs from the rest of the controller. Tests use tests/support/fakes/fake_domain.py instead."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import Final

from controller.api.certificate import ServerCertificate
from controller.apiserver.users import UserStore
from controller.domain.addresses.controller_config import ControllerConfig
from controller.domain.addresses.published import PublishedAddresses
from controller.domain.machines.agent_secrets import AgentSecrets
from controller.domain.models.service import Models
from controller.node import Databases
from dbaccessor import errors
from dbaccessor.epoch import Epoch
from dbaccessor.network.tls.cert_files import BadCredentials

log = logging.getLogger(__name__)


class ThisController:
    """What this controller reports about itself to agents and clients. Only the name and cluster uuid are fixed."""

    name: Final = "ha-controller"

    def __init__(self, databases: Databases, certificate: ServerCertificate) -> None:
        self._databases = databases
        self._certificate = certificate
        self.newer_epoch: Epoch | None = None

    @property
    def cluster_uuid(self) -> str:
        return self._databases.identity.cluster_uuid

    @property
    def is_member(self) -> bool:
        return self._databases.is_member

    def epoch(self) -> Epoch:
        return self._databases.epoch or Epoch(0, "")

    def ca_cert(self) -> str:
        """Return the CA certificates that a client must trust, as PEM."""
        try:
            return self._certificate.authorities()
        except BadCredentials as error:
            raise errors.NotReady(f"{error}; {error.remedy}") from error

    def note_newer_epoch(self, epoch: Epoch) -> None:
        """Record that a client or agent logged in with an epoch that is newer than this controller's."""
        if self.newer_epoch is None or epoch.number > self.newer_epoch.number:
            log.warning(
                "a client or agent has seen epoch %d, but this controller has %d: compare `hactl status -v` on "
                "the other controllers",
                epoch.number,
                self.epoch().number,
            )
            self.newer_epoch = epoch


@dataclass(frozen=True)
class Domain:
    controller: ThisController
    users: UserStore
    agents: AgentSecrets
    models: Models
    addresses: PublishedAddresses
    config: ControllerConfig
