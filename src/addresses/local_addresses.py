"""Marks the addresses from network-get that do not identify this machine. `controller.api.interfaces` judges them."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from addresses.bind_address import Candidate
from controller.api import interfaces
from controller.api.interfaces import Interface

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class LocalAddresses:
    """The values of `Candidate.everywhere` and `Candidate.passing`, by address."""

    everywhere: Mapping[str, str] = field(default_factory=dict[str, str])
    passing: Mapping[str, str] = field(default_factory=dict[str, str])

    @classmethod
    def of(cls, found: Iterable[Interface]) -> LocalAddresses:
        homes = {ip: i for i in found for ip in (*(str(address.ip) for address in i.addresses), *i.passing)}
        return cls(
            {ip: i.everywhere or "" for ip, i in homes.items()}, {ip: i.passing.get(ip, "") for ip, i in homes.items()}
        )

    def mark(self, candidate: Candidate) -> Candidate:
        """If the kernel does not know the address, go by the name of its interface."""
        everywhere = self.everywhere.get(candidate.address, Interface(candidate.interface, ()).everywhere)
        return replace(candidate, everywhere=everywhere or "", passing=self.passing.get(candidate.address, ""))


def read() -> LocalAddresses:
    """Ask the kernel. If that fails, the result is empty."""
    try:
        return LocalAddresses.of(interfaces.current(with_down=True))
    except OSError as error:
        logger.warning("cannot read this machine's addresses from the kernel: %s", error)
        return LocalAddresses()
