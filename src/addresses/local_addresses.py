"""Flags the network-get addresses that don't identify this machine, using the rules in `controller.api.interfaces`."""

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
    """The values of `Candidate.duplicate_reason` and `Candidate.temporary_reason`, by address."""

    duplicate_reasons: Mapping[str, str] = field(default_factory=dict[str, str])
    temporary_reasons: Mapping[str, str] = field(default_factory=dict[str, str])

    @classmethod
    def of(cls, found: Iterable[Interface]) -> LocalAddresses:
        """Classify the addresses of the given network interfaces."""
        interface_by_ip = {
            ip: i for i in found for ip in (*(str(address.ip) for address in i.addresses), *i.temporary_reasons)
        }
        return cls(
            {ip: i.duplicate_reason or "" for ip, i in interface_by_ip.items()},
            {ip: i.temporary_reasons.get(ip, "") for ip, i in interface_by_ip.items()},
        )

    def mark(self, candidate: Candidate) -> Candidate:
        """Return the candidate with `duplicate_reason` and `temporary_reason` filled in.

        If the kernel does not know the address, decide by the interface name alone.
        """
        duplicate_reason = self.duplicate_reasons.get(
            candidate.address, Interface(candidate.interface, ()).duplicate_reason
        )
        return replace(
            candidate,
            duplicate_reason=duplicate_reason or "",
            temporary_reason=self.temporary_reasons.get(candidate.address, ""),
        )


def read() -> LocalAddresses:
    """Read this machine's addresses from the kernel. On failure, return an empty result."""
    try:
        return LocalAddresses.of(interfaces.current(with_down=True))
    except OSError as error:
        logger.warning("cannot read this machine's addresses from the kernel: %s", error)
        return LocalAddresses()
