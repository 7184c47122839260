"""Determines an address's scope, meaning how far it reaches, and sorts addresses for a purpose. Pure.

The names of the scopes are Juju's. An address is numeric or a host name. ::ffff:10.0.0.1 counts as 10.0.0.1, and a zone
(fe80::1%eth0) does not affect the scope. Python's own `is_private` and `is_global` are not used, because they do not
count documentation networks and shared ones (100.64/10) as public, but Juju does.
"""

from __future__ import annotations

import enum
import functools
import ipaddress
from collections.abc import Iterable

import msgspec

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


class Scope(enum.StrEnum):
    """How far an address reaches, in Juju's terms."""

    PUBLIC = "public"
    LOCAL_CLOUD = "local-cloud"
    LOCAL_FAN = "local-fan"
    LOCAL_MACHINE = "local-machine"
    LINK_LOCAL = "link-local"
    UNKNOWN = ""


# The scope of an address is that of the first network that contains it. An address in none of them is public.
_SCOPES = tuple(
    (ipaddress.ip_network(network), scope)
    for scope, networks in (
        (Scope.LOCAL_CLOUD, "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 fc00::/7"),  # RFC 1918 and RFC 4193.
        (Scope.LOCAL_MACHINE, "127.0.0.0/8 ::1/128"),
        # The last three are the multicast groups that never leave a link or an interface.
        (Scope.LINK_LOCAL, "169.254.0.0/16 fe80::/10 224.0.0.0/24 ff01::/16 ff02::/16"),
        (Scope.UNKNOWN, "0.0.0.0/32 ::/128 255.255.255.255/32 224.0.0.0/4 ff00::/8"),
        (Scope.LOCAL_FAN, "240.0.0.0/4"),
    )
    for network in networks.split()
)


class Purpose(enum.Enum):
    """Where the dialling side is: in the same cloud, anywhere (PUBLIC), or on the same machine or cloud."""

    CLOUD_LOCAL = "cloud-local"
    PUBLIC = "public"
    MACHINE_OR_CLOUD_LOCAL = "machine-or-cloud-local"


# For each purpose, the rank of each scope: 0 is the best. Addresses whose scope is not listed are never used.
_TIERS: dict[Purpose, dict[str, int]] = {
    Purpose.CLOUD_LOCAL: {Scope.LOCAL_CLOUD: 0, Scope.LOCAL_FAN: 1, Scope.PUBLIC: 2, Scope.UNKNOWN: 2},
    Purpose.PUBLIC: {Scope.PUBLIC: 0, Scope.LOCAL_CLOUD: 1, Scope.LOCAL_FAN: 2, Scope.UNKNOWN: 2},
}
_TIERS[Purpose.MACHINE_OR_CLOUD_LOCAL] = {Scope.LOCAL_MACHINE: 0, **_TIERS[Purpose.CLOUD_LOCAL]}


class HostPort(msgspec.Struct, frozen=True, rename="kebab"):
    """A host name or numeric address, and a port. `str` returns host:port, with brackets around an IPv6 address.

    The other fields exist because Juju's clients expect them. `type` and `scope` are always derived from `host`.
    """

    host: str = msgspec.field(name="value")
    port: int
    type: str = ""
    scope: str = ""
    space_name: str = ""

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "type", type_of(self.host))
        msgspec.structs.force_setattr(self, "scope", scope_of(self.host).value)

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@functools.lru_cache(maxsize=1024)  # Every list of addresses that is sent or received has the same few hosts.
def parse(value: str) -> IPAddress | None:
    """Parse an IP address, or return None for a host name. Drop a zone (%eth0), and unwrap ::ffff:10.0.0.1 to IPv4."""
    try:
        ip = ipaddress.ip_address(value)
    except ValueError:
        return None
    if isinstance(ip, ipaddress.IPv6Address):
        return ip.ipv4_mapped or ipaddress.IPv6Address(int(ip))
    return ip


def type_of(value: str) -> str:
    """Return "ipv4", "ipv6" or "hostname". ::ffff:10.0.0.1 counts as IPv4."""
    ip = parse(value)
    return "hostname" if ip is None else f"ipv{ip.version}"


@functools.lru_cache(maxsize=1024)
def scope_of(value: str) -> Scope:
    """Return the scope that Juju derives from the address alone. The scope of a host name is unknown."""
    ip = parse(value)
    if ip is None:
        return Scope.UNKNOWN
    return next((scope for network, scope in _SCOPES if ip in network), Scope.PUBLIC)


def can_be_dialled(value: str) -> bool:
    """Return whether other machines can dial this address. This is always true for a host name."""
    if parse(value) is None:
        return bool(value)
    return scope_of(value) in (Scope.LOCAL_CLOUD, Scope.LOCAL_FAN, Scope.PUBLIC)


def prioritised(servers: Iterable[HostPort], purpose: Purpose) -> tuple[HostPort, ...]:
    """Return the addresses that can be used for this purpose, sorted by best scope, then IPv4 first."""
    tiers = _TIERS[purpose]
    usable = [server for server in servers if server.scope in tiers]
    return tuple(sorted(usable, key=lambda server: (tiers[server.scope], server.type != "ipv4")))


def host_port(text: str) -> HostPort:
    """Parse host:port, the form in agent.conf and in the client's store. Raises ValueError, which names the text."""
    host, colon, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
        if ":" not in host:
            raise ValueError(f"{text!r}: brackets are only allowed around an IPv6 address")
    elif ":" in host:
        raise ValueError(f"{text!r}: an IPv6 address needs brackets: [address]:port")
    if not colon or not host or not port.isascii() or not port.isdigit() or not 1 <= int(port) <= 65535:
        raise ValueError(f"{text!r} is not host:port")
    return HostPort(host, int(port))
