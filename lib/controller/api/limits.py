"""Defines the API server's limits: per connection, per source of connections, and in total. Pure.

The `server`, `session` and `stream` modules of `controller.apiserver` enforce them.
"""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass

from controller.api import messages, scopes

# A /64 is the smallest IPv6 network that a provider assigns. Its owner can use any address in it, so it is one source.
_IPV6_PREFIX = 64


@dataclass(frozen=True)
class Limits:
    """The server's limits. A connection or request that exceeds one is rejected immediately instead of being queued."""

    connections: int = 4000
    unauthenticated: int = 512  # Connections that have not logged in.
    unauthenticated_per_source: int = 256
    requests: int = 64  # Concurrent requests on one connection.
    watchers: int = 32  # Watchers on one connection.
    failures: int = 5  # Failed logins on one connection.
    bytes_before_login: int = messages.MAX_BYTES_BEFORE_LOGIN
    handshake_seconds: float = 5.0  # For the TLS handshake.
    login_seconds: float = 20.0  # From accepting the connection to a successful login.
    request_seconds: float = 30.0
    write_seconds: float = 10.0
    silence_seconds: float = 30.0

    def __post_init__(self) -> None:
        assert self.handshake_seconds < self.login_seconds
        assert self.requests > self.watchers, "each watcher may have a Next open, and other requests must still fit"
        assert self.unauthenticated_per_source <= self.unauthenticated <= self.connections


def source_of(address: str) -> str:
    """Return the source of a connection from this address. Some limits count the connections of one source.

    For IPv6, the source is the /64 network, because one machine can use any address in it. For IPv4, it is the address.
    """
    ip = scopes.parse(address)
    if ip is None:
        return address
    if isinstance(ip, ipaddress.IPv6Address):
        return str(ipaddress.IPv6Network((ip, _IPV6_PREFIX), strict=False))
    return str(ip)
