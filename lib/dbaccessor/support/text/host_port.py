"""Reads and writes the address of a member: `HOST`, `HOST:PORT` or `[IPV6]:PORT`. HOST is a name or an IP address."""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import re
from typing import Final, NamedTuple

# A member parses the same few addresses dozens of times a second.
_CACHED: Final = 256
_MAX_NAME_CHARACTERS: Final = 253
# Compose's names may have underscores.
_NAME: Final = re.compile(r"(?:[a-z0-9_][a-z0-9_-]{0,62}\.)*([a-z0-9_][a-z0-9_-]{0,62})\.?")
# The resolver reads a name that ends like this, such as 10.1 or 0x7f000001, as an IPv4 address.
_NUMBER: Final = re.compile(r"[0-9]+|0x[0-9a-f]*")
_PARTS: Final = re.compile(r"(?:\[([^]]*:[^]]*)]|([^:]*))(?::([0-9]{1,5}))?")


class BadAddress(ValueError):
    """An address cannot be parsed. The message quotes the text and lists the allowed forms."""


class HostPort(NamedTuple):
    """A parsed address. `port` is None if the cluster's common port applies. `str` returns the canonical form."""

    host: str
    port: int | None = None

    def __str__(self) -> str:
        if self.port is None:
            return self.host
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_name(self) -> bool:
        return _ip(self.host) is None

    @property
    def is_wildcard(self) -> bool:
        return (ip := _ip(self.host)) is not None and ip.is_unspecified

    @property
    def is_loopback(self) -> bool:
        """Return whether the host is an IP address whose data never leaves the machine. False for every name."""
        return (ip := _ip(self.host)) is not None and ip.is_loopback

    @property
    def is_remote(self) -> bool:
        """Return whether the host is an IP address that is not loopback. False for every name."""
        return not self.is_name and not self.is_loopback


@functools.lru_cache(_CACHED)
def parse(text: str) -> HostPort:
    """Parse an address. Raises BadAddress."""
    with contextlib.suppress(ValueError):
        return HostPort(str(ipaddress.ip_address(text)))
    if parts := _PARTS.fullmatch(text):
        host, port = parts[1] or parts[2], None if parts[3] is None else int(parts[3])
        if port is None or 1 <= port <= 65535:
            with contextlib.suppress(ValueError):
                return HostPort(str(ipaddress.ip_address(host)), port)
            name = _NAME.fullmatch(host.lower()) if host.isascii() and len(host) <= _MAX_NAME_CHARACTERS else None
            if name and not _NUMBER.fullmatch(name[1]):
                return HostPort(name[0], port)
    raise BadAddress(
        f"{text[:60]!r} is not a valid address: expected a host name or an IP address, as HOST, HOST:PORT or"
        " [IPV6]:PORT"
    )


def split(text: str, common_port: int) -> tuple[str, int]:
    """Return the host and the port that applies. Raises BadAddress."""
    host, port = parse(text)
    return host, port or common_port


def with_port(text: str, common_port: int) -> str:
    """Return the address with the port that applies. An invalid address is returned unchanged."""
    try:
        return str(HostPort(*split(text, common_port)))
    except BadAddress:
        return text


def comparable(text: str, common_port: int) -> str:
    """Return a string that is equal for all spellings of an address. Never dial it: a final dot matters to DNS."""
    return with_port(text, common_port).replace(".:", ":")


@functools.lru_cache(_CACHED)
def _ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return None
    return (ip.ipv4_mapped if isinstance(ip, ipaddress.IPv6Address) else None) or ip
