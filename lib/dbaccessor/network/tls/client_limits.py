"""Defines how a client certificate is limited to one database, and to reading.

The authority writes the limits into the certificate as a URI. It also adds a critical extension without content, so
that a member that can't enforce limits rejects the certificate, as X.509 requires for an unknown critical extension.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import ClassVar, Final

from dbaccessor.network.tls import grants

# Microsoft provides this arc for UUIDs, split into small numbers. cryptography 43 cannot parse those under 2.25.
EXTENSION_OID: Final = "1.2.840.113556.1.8000.2554.42219.21863.46642.17566.46745.678862.5418177"

_PREFIX: Final = "urn:ha-controller:limits:"
_URI: Final = re.compile(re.escape(_PREFIX) + r"(read|write):([a-z0-9._-]+)")


class UnknownLimits(ValueError):
    """A certificate has limits that this version can't enforce."""


@dataclass(frozen=True)
class ClientLimits:
    """What a client certificate permits. On each member, all certificates with equal limits share `max_connections`."""

    database: str
    is_read_only: bool = False

    max_mib: ClassVar[int] = grants.MAX_MIB
    max_connections: ClassVar[int] = 128

    @property
    def uri(self) -> str:
        return f"{_PREFIX}{'read' if self.is_read_only else 'write'}:{self.database}"

    def __str__(self) -> str:
        return f"{'read-only' if self.is_read_only else 'read-write'} access to {self.database}"


# What confines a connection: a related application's grant, or the limits in a client's certificate.
type Access = grants.Grant | ClientLimits


def parse(uris: Iterable[str]) -> ClientLimits | None:
    """Return the limits in a certificate's URIs, or None if it has none. Raises UnknownLimits."""
    limit_uris = [uri for uri in uris if uri.startswith(_PREFIX)]
    if not limit_uris:
        return None
    if len(limit_uris) > 1 or (match := _URI.fullmatch(limit_uris[0])) is None:
        raise UnknownLimits("this version does not support the certificate's limits")
    return ClientLimits(match[2], is_read_only=match[1] == "read")
