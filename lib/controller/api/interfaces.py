"""Reads this machine's network interfaces from the kernel, and decides which addresses identify the machine.

This module uses netlink. `ip -j addr` gives the same information, but minimal images lack that program, and a
controller would start it four times a second. /proc lacks the interfaces' IPv4 addresses, and /sys lacks all addresses.

The charm, controllerd and agents all rely on this decision. Many machines use the same networks for their containers,
so 10.0.3.1 is a different host on each machine. A controller never binds or reports such an address.
"""

from __future__ import annotations

import functools
import ipaddress
import os
import re
import socket
import struct
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple

from controller.api import scopes

type Network = ipaddress.IPv4Network | ipaddress.IPv6Network
InterfaceAddress = ipaddress.IPv4Interface | ipaddress.IPv6Interface

# The names of the bridges that LXD, Incus, LXC, Docker, Podman, libvirt, multipass and the CNI plugins create, and of
# Juju's fan networks. A bridge that an operator made for the machine's own network (br0, br-eth0) does not match.
_BRIDGE = re.compile(
    r"(?:lxdbr|incusbr|lxcbr|docker|podman|cni-podman|cni|cbr|nerdctl|virbr|mpqemubr|fan-|kube-ipvs)\d+"
    r"|docker_gwbridge|kube-bridge|br-[0-9a-f]{12}|flannel\.?\d+"
)
# The kinds of bridge ports that containers and virtual machines use. Any other port leads to another machine.
_GUEST_PORTS = ("veth", "tun", "dummy")
# RFC 5798 reserves these MAC prefixes for virtual routers. Programs such as keepalived create a separate interface with
# such a MAC address for the IP address that several machines share.
_VRRP_HARDWARE = (bytes.fromhex("00005e0001"), bytes.fromhex("00005e0002"))
_ROUTES = Path("/proc/net/route")

_HEADER = struct.Struct("=IHHII")
_LINK = struct.Struct("=BxHiII")
_ADDRESS = struct.Struct("=BBBBI")
_ATTRIBUTE = struct.Struct("=HH")
_ERROR = 2
_DONE = 3
_NEWLINK = 16
_GETLINK = 18
_NEWADDR = 20
_GETADDR = 22
_REQUEST_DUMP = 0x301
_IFLA_ADDRESS = 1
_IFLA_IFNAME = 3
_IFLA_MASTER = 10
_IFLA_OPERSTATE = 16
_IFLA_LINKINFO = 18
_IFLA_INFO_KIND = 1
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_IFA_FLAGS = 8
_UP = 0x1
_NO_CARRIER = (b"\x02", b"\x03")  # The operational states DOWN and LOWERLAYERDOWN.
# Flags of an address. The lowest bit means "temporary" for IPv6, and "secondary" for IPv4.
_FLAGS = {0x08: "dadfailed", 0x40: "tentative", 0x20: "deprecated", 0x01: "temporary"}
_TIMEOUT_SECONDS = 2.0
_MAX_BYTES = 1 << 16


@dataclass(frozen=True)
class Interface:
    """A network interface. `addresses` are the ones that can currently be dialled.

    `temporary_reasons` maps each transient IP address to the reason why it may move, expire or be unreachable.
    `bridges` is "guests" for a bridge that connects only this machine's guests, "machines" for one that also connects
    other machines, and None if the interface is not a bridge.
    """

    name: str
    addresses: tuple[InterfaceAddress, ...]
    temporary_reasons: Mapping[str, str] = field(default_factory=dict[str, str])
    bridges: Literal["guests", "machines"] | None = None
    is_virtual_router: bool = False

    @property
    def is_container_bridge(self) -> bool:
        """Whether this bridge is for local guests only. The name decides only if the kernel reports no bridge."""
        return self.bridges == "guests" if self.bridges else _BRIDGE.fullmatch(self.name) is not None

    @property
    def duplicate_reason(self) -> str | None:
        """The reason why other machines have this interface's addresses too, or None if nothing suggests they do."""
        if self.is_container_bridge:
            return "on a bridge inside this machine" if self.bridges else "in a container network"
        return "a virtual router address" if self.is_virtual_router else None


class _Link(NamedTuple):
    number: int
    name: str
    is_up: bool
    has_carrier: bool
    kind: str
    master: int
    hardware: bytes


def current(*, with_down: bool = False) -> tuple[Interface, ...]:
    """Return the interfaces of this network namespace that are up. Raises OSError if the kernel does not respond."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, socket.NETLINK_ROUTE) as netlink:
        netlink.settimeout(_TIMEOUT_SECONDS)
        netlink.bind((0, 0))
        links = list(_dump(netlink, _GETLINK, _LINK.pack(socket.AF_UNSPEC, 0, 0, 0, 0)))
        addresses = list(_dump(netlink, _GETADDR, _ADDRESS.pack(socket.AF_UNSPEC, 0, 0, 0, 0)))
    routes = _ROUTES.read_text() if any(b"bridge\0" in message for message in links) else ""
    return parse(links, addresses, routes, with_down=with_down)


def parse(
    links: Iterable[bytes], addresses: Iterable[bytes], routes: str = "", *, with_down: bool = False
) -> tuple[Interface, ...]:
    """Return the interfaces that these netlink messages and the text of /proc/net/route describe. Pure."""
    parsed_links = [link for message in links if (link := _parse_link(message)).name]
    addresses_by_link: dict[int, list[tuple[InterfaceAddress, str]]] = {link.number: [] for link in parsed_links}
    for number, address, flag in map(_parse_address, addresses):
        if address is not None and number in addresses_by_link:
            addresses_by_link[number].append((address, flag))
    uplinked = {link.master for link in parsed_links if link.kind not in _GUEST_PORTS}
    # A container bridge has no route to a gateway, because this machine is its gateway.
    routed = {row[0] for row in map(str.split, routes.splitlines()[1:]) if len(row) > 2 and row[2] != "00000000"}
    return tuple(
        _build_interface(link, addresses_by_link[link.number], leads_out=link.number in uplinked or link.name in routed)
        for link in parsed_links
        if link.is_up or with_down
    )


def _build_interface(link: _Link, flagged: list[tuple[InterfaceAddress, str]], *, leads_out: bool) -> Interface:
    down = "" if link.has_carrier else "down"
    return Interface(
        link.name,
        tuple(address for address, flag in flagged if flag in ("", "secondary")),
        {str(address.ip): flag or down for address, flag in flagged if flag or down},
        None if link.kind != "bridge" else "machines" if leads_out else "guests",
        link.hardware.startswith(_VRRP_HARDWARE),
    )


def reachable_addresses(interfaces: Iterable[Interface]) -> tuple[str, ...]:
    """Return the addresses at which other machines can dial this one, sorted."""
    addresses = {str(a.ip) for i in interfaces if not i.duplicate_reason for a in i.addresses}
    return tuple(sorted(address for address in addresses if scopes.can_be_dialled(address)))


def container_networks(interfaces: Iterable[Interface]) -> tuple[Network, ...]:
    """Return the networks that an agent does not dial: those of the bridges that container managers create.

    A bridge that an operator has named is not included. Its guests may be the controllers, and dropping an address
    costs more than a wasted attempt.
    """
    managed = (i for i in interfaces if i.is_container_bridge and _BRIDGE.fullmatch(i.name))
    return tuple(sorted({a.network for i in managed for a in i.addresses}, key=str))


def _dump(netlink: socket.socket, kind: int, body: bytes) -> Iterator[bytes]:
    """Ask the kernel for all objects of one kind, and yield the body of each message."""
    netlink.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST_DUMP, kind, 0) + body)
    while True:
        data = netlink.recv(_MAX_BYTES)
        while len(data) >= _HEADER.size:
            length, message_type, _, _, _ = _HEADER.unpack_from(data)
            if message_type == _DONE:
                return
            if message_type == _ERROR:
                (number,) = struct.unpack_from("=i", data, _HEADER.size)
                raise OSError(-number, os.strerror(-number))
            if message_type in (_NEWLINK, _NEWADDR):
                yield data[_HEADER.size : length]
            data = data[_aligned(max(length, _HEADER.size)) :]


def _parse_link(message: bytes) -> _Link:
    _, _, number, flags, _ = _LINK.unpack_from(message)
    attributes = dict(_parse_attributes(message[_LINK.size :]))
    kind = dict(_parse_attributes(attributes.get(_IFLA_LINKINFO, b""))).get(_IFLA_INFO_KIND, b"")
    return _Link(
        number,
        attributes.get(_IFLA_IFNAME, b"").rstrip(b"\0").decode(errors="replace"),
        bool(flags & _UP),
        bool(flags & _UP) and attributes.get(_IFLA_OPERSTATE) not in _NO_CARRIER,
        kind.rstrip(b"\0").decode(errors="replace"),
        int.from_bytes(attributes.get(_IFLA_MASTER, b""), sys.byteorder),
        attributes.get(_IFLA_ADDRESS, b""),
    )


def _parse_address(message: bytes) -> tuple[int, InterfaceAddress | None, str]:
    """Return the interface's index, the address, and the name of a flag that makes the address unsuitable, or ""."""
    family, prefix, flags, _, number = _ADDRESS.unpack_from(message)
    attributes = dict(_parse_attributes(message[_ADDRESS.size :]))
    if _IFA_FLAGS in attributes:  # Prefer the attribute: it has all 32 flag bits, the header only 8.
        (flags,) = struct.unpack("=I", attributes[_IFA_FLAGS])
    # Prefer IFA_LOCAL: on a point-to-point link, IFA_ADDRESS is the address of the other end.
    packed = attributes.get(_IFA_LOCAL, attributes.get(_IFA_ADDRESS))
    if packed is None or family not in (socket.AF_INET, socket.AF_INET6):
        return number, None, ""
    names = {**_FLAGS, 0x01: "secondary"} if family == socket.AF_INET else _FLAGS
    flag = next((name for bit, name in names.items() if flags & bit), "")
    return number, _interface_address(packed, prefix), flag


@functools.lru_cache(maxsize=256)  # The addresses seldom change, and a controller reads them four times a second.
def _interface_address(packed: bytes, prefix: int) -> InterfaceAddress:
    return ipaddress.ip_interface((ipaddress.ip_address(packed), prefix))


def _parse_attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    while len(data) >= _ATTRIBUTE.size:
        length, kind = _ATTRIBUTE.unpack_from(data)
        if length < _ATTRIBUTE.size:
            break
        yield kind, data[_ATTRIBUTE.size : length]
        data = data[_aligned(length) :]


def _aligned(length: int) -> int:
    return (length + 3) & ~3
