"""Flow 3, hop 1: reads this machine's network interfaces and their addresses from the kernel.

This module uses netlink. `ip -j addr` gives the same answer, but minimal images lack that program, and a controller
would start it four times a second. /proc lacks the interfaces' IPv4 addresses, and /sys lacks all addresses.

A controller reports the addresses at which other machines can dial it. An agent does not dial addresses in the networks
of its own machine's container bridges. Many machines use the same networks for their containers, so 10.0.3.1 is a
different host on each machine.
"""

from __future__ import annotations

import functools
import ipaddress
import os
import re
import socket
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from controller.api import scopes

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
InterfaceAddress = ipaddress.IPv4Interface | ipaddress.IPv6Interface

# The names of the bridges that LXD, Incus, LXC, Docker, Podman, libvirt, multipass and the CNI plugins create, and of
# Juju's fan networks. A bridge that an operator made for the machine's own network (br0, br-eth0) does not match.
_BRIDGE = re.compile(
    r"(?:lxdbr|incusbr|lxcbr|docker|podman|cni-podman|cni|cbr|nerdctl|virbr|mpqemubr|fan-)\d+"
    r"|docker_gwbridge|kube-bridge|br-[0-9a-f]{12}|flannel\.\d+"
)

_HEADER = struct.Struct("=IHHII")
_LINK = struct.Struct("=BxHiII")
_ADDRESS = struct.Struct("=BBBBI")
_ATTRIBUTE = struct.Struct("=HH")
_ERROR, _DONE, _NEWLINK, _GETLINK, _NEWADDR, _GETADDR = 2, 3, 16, 18, 20, 22
_REQUEST_DUMP = 0x301
_IFLA_IFNAME = 3
_IFA_ADDRESS, _IFA_LOCAL, _IFA_FLAGS = 1, 2, 8
_UP = 0x1
# Flags of an address. The bit of _TEMPORARY has this meaning for IPv6 only; for IPv4 it means "secondary".
_TEMPORARY, _DUPLICATE, _DEPRECATED, _TENTATIVE = 0x01, 0x08, 0x20, 0x40
_ASK_SECONDS = 2.0
_MOST_BYTES = 1 << 16


@dataclass(frozen=True)
class Interface:
    name: str
    addresses: tuple[InterfaceAddress, ...]

    @property
    def is_container_bridge(self) -> bool:
        return _BRIDGE.fullmatch(self.name) is not None


def current() -> tuple[Interface, ...]:
    """Return the interfaces of this network namespace that are up. Raises OSError if the kernel does not answer."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, socket.NETLINK_ROUTE) as netlink:
        netlink.settimeout(_ASK_SECONDS)
        netlink.bind((0, 0))
        links = list(_dump(netlink, _GETLINK, _LINK.pack(socket.AF_UNSPEC, 0, 0, 0, 0)))
        addresses = list(_dump(netlink, _GETADDR, _ADDRESS.pack(socket.AF_UNSPEC, 0, 0, 0, 0)))
    return parse(links, addresses)


def parse(links: Iterable[bytes], addresses: Iterable[bytes]) -> tuple[Interface, ...]:
    """Return the interfaces that these netlink messages describe, without those that are down. Pure."""
    names = dict(found for message in links if (found := _link(message)) is not None)
    own: dict[int, list[InterfaceAddress]] = {index: [] for index in names}
    for message in addresses:
        index, address = _address(message)
        if address is not None and index in own:
            own[index].append(address)
    return tuple(Interface(names[index], tuple(found)) for index, found in own.items())


def reachable_addresses(interfaces: Iterable[Interface]) -> tuple[str, ...]:
    """Return the addresses at which other machines can dial this one, sorted, without those of container bridges."""
    found = {str(a.ip) for i in interfaces if not i.is_container_bridge for a in i.addresses}
    return tuple(sorted(address for address in found if scopes.can_be_dialled(address)))


def container_networks(interfaces: Iterable[Interface]) -> tuple[Network, ...]:
    """Return the networks of the container bridges. A connection to an address in them never leaves this machine."""
    return tuple(sorted({a.network for i in interfaces if i.is_container_bridge for a in i.addresses}, key=str))


def _dump(netlink: socket.socket, kind: int, body: bytes) -> Iterator[bytes]:
    """Ask the kernel for all objects of one kind, and yield the body of each message."""
    netlink.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST_DUMP, kind, 0) + body)
    while True:
        data = netlink.recv(_MOST_BYTES)
        while len(data) >= _HEADER.size:
            length, answer, _, _, _ = _HEADER.unpack_from(data)
            if answer == _DONE:
                return
            if answer == _ERROR:
                (number,) = struct.unpack_from("=i", data, _HEADER.size)
                raise OSError(-number, os.strerror(-number))
            if answer in (_NEWLINK, _NEWADDR):
                yield data[_HEADER.size : length]
            data = data[_aligned(max(length, _HEADER.size)) :]


def _link(message: bytes) -> tuple[int, str] | None:
    _, _, index, flags, _ = _LINK.unpack_from(message)
    # The kernel sends the name first. Stop there, to avoid parsing dozens of other attributes for each interface.
    found = next((value for kind, value in _attributes(message[_LINK.size :]) if kind == _IFLA_IFNAME), b"")
    name = found.rstrip(b"\0").decode(errors="replace")
    return (index, name) if flags & _UP and name else None


def _address(message: bytes) -> tuple[int, InterfaceAddress | None]:
    family, prefix, flags, _, index = _ADDRESS.unpack_from(message)
    attributes = dict(_attributes(message[_ADDRESS.size :]))
    if _IFA_FLAGS in attributes:  # Prefer the attribute: it has all 32 flag bits, the header only 8.
        (flags,) = struct.unpack("=I", attributes[_IFA_FLAGS])
    # Prefer IFA_LOCAL: on a point-to-point link, IFA_ADDRESS is the address of the other end.
    packed = attributes.get(_IFA_LOCAL, attributes.get(_IFA_ADDRESS))
    unusable = _DUPLICATE | _DEPRECATED | _TENTATIVE | (_TEMPORARY if family == socket.AF_INET6 else 0)
    if packed is None or flags & unusable or family not in (socket.AF_INET, socket.AF_INET6):
        return index, None
    return index, _interface_address(packed, prefix)


@functools.lru_cache(maxsize=256)  # The addresses seldom change, and a controller reads them four times a second.
def _interface_address(packed: bytes, prefix: int) -> InterfaceAddress:
    return ipaddress.ip_interface((ipaddress.ip_address(packed), prefix))


def _attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    while len(data) >= _ATTRIBUTE.size:
        length, kind = _ATTRIBUTE.unpack_from(data)
        if length < _ATTRIBUTE.size:
            break
        yield kind, data[_ATTRIBUTE.size : length]
        data = data[_aligned(length) :]


def _aligned(length: int) -> int:
    return (length + 3) & ~3
