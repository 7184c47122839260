"""Tracks the subnets, spaces and machine addresses that network-get reports. No I/O.

`localjuju.hosts.network` creates the real network.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

ALPHA = "alpha"
Interface = ipaddress.IPv4Interface | ipaddress.IPv6Interface
Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class BadNetwork(Exception):
    """A CIDR, space or address is invalid. The message explains why."""


@dataclass
class Subnet:
    cidr: Network
    space: str
    number: int  # The number of its bridge: br<number>.

    @property
    def bridge(self) -> str:
        return f"br{self.number}"

    @property
    def gateway(self) -> Interface:
        """The address of the run's own namespace in this subnet."""
        return ipaddress.ip_interface(f"{self.cidr.network_address + 1}/{self.cidr.prefixlen}")


@dataclass
class Device:
    """One network interface of a machine, in one subnet."""

    name: str
    mac: str
    subnet: Subnet
    addresses: list[Interface] = field(default_factory=list)


@dataclass
class Topology:
    """All subnets, and the devices of each machine by its number."""

    subnets: list[Subnet] = field(default_factory=list)
    devices: dict[int, list[Device]] = field(default_factory=dict)

    def spaces(self) -> list[str]:
        return sorted({ALPHA, *(s.space for s in self.subnets)})

    def add_subnet(self, cidr: str, space: str) -> Subnet:
        """Add a subnet, or move a known one to another space."""
        try:
            network = ipaddress.ip_network(cidr)
        except ValueError as error:
            raise BadNetwork(f"{cidr!r} is not a subnet: {error}") from None
        for existing in self.subnets:
            if existing.cidr == network:
                existing.space = space
                return existing
            if existing.cidr.version == network.version and existing.cidr.overlaps(network):
                raise BadNetwork(f"{network} overlaps {existing.cidr}")
        subnet = Subnet(network, space, len(self.subnets))
        self.subnets.append(subnet)
        return subnet

    def add_address(self, machine: int, cidr: str) -> tuple[Device, Interface]:
        """Give a machine an address, on its device in the matching subnet. If there is none, create a subnet in alpha.

        If `cidr` is a subnet instead of an address, choose an address in it: 10 plus the number of the machine, if it
        is free.
        """
        try:
            interface = ipaddress.ip_interface(cidr)
        except ValueError as error:
            raise BadNetwork(f"{cidr!r} is not an address with a prefix length: {error}") from None
        subnet = next((s for s in self.subnets if interface.ip in s.cidr), None)
        if subnet is None:
            subnet = self.add_subnet(str(interface.network), ALPHA)
        if interface.ip == interface.network.network_address:
            interface = self._default_address(subnet, machine)
        new_address = ipaddress.ip_interface(f"{interface.ip}/{subnet.cidr.prefixlen}")
        if new_address in self._used_addresses(subnet):
            raise BadNetwork(f"{new_address.ip} is already in use")
        nics = self.devices.setdefault(machine, [])
        device = next((d for d in nics if d.subnet is subnet), None)
        if device is None:
            index = len(nics)
            mac = f"00:16:3e:{machine >> 8 & 255:02x}:{machine & 255:02x}:{index:02x}"
            device = Device(f"eth{index}", mac, subnet)
            nics.append(device)
        device.addresses.append(new_address)
        return device, new_address

    def add_address_among(self, machine: int, places: range) -> str:
        """Assign and return the first free address in the first subnet. `places` lists the host numbers to try."""
        subnet = self.subnets[0]
        taken = {a.ip for a in self._used_addresses(subnet)}
        for offset in places:
            ip = subnet.cidr.network_address + offset
            if ip in subnet.cidr and ip not in taken:
                self.add_address(machine, f"{ip}/{subnet.cidr.prefixlen}")
                return str(ip)
        raise BadNetwork(f"all {len(places)} machine addresses in {subnet.cidr} are in use")

    def _used_addresses(self, subnet: Subnet) -> set[Interface]:
        used = {a for nics in self.devices.values() for d in nics if d.subnet is subnet for a in d.addresses}
        return used | {subnet.gateway}

    def _default_address(self, subnet: Subnet, machine: int) -> Interface:
        taken = self._used_addresses(subnet)
        for host in (10 + machine, *range(10, min(subnet.cidr.num_addresses - 1, 65536))):
            if host >= subnet.cidr.num_addresses - 1:
                continue
            candidate = ipaddress.ip_interface(f"{subnet.cidr.network_address + host}/{subnet.cidr.prefixlen}")
            if candidate not in taken:
                return candidate
        raise BadNetwork(f"{subnet.cidr} has no free addresses")

    def first_address(self, machine: int) -> str:
        for device in self.devices.get(machine, []):
            for address in device.addresses:
                return str(address.ip)
        return ""

    def bound(self, machine: int, space: str) -> list[Device]:
        """Return the devices that a binding to `space` sees, with the addresses that it sees.

        As in Juju, the default space alpha also sees the machine's preferred address, even in another space.
        """
        nics = self.devices.get(machine, [])
        preferred = self.first_address(machine) if space == ALPHA else ""
        filtered_devices = [
            replace(d, addresses=[a for a in d.addresses if d.subnet.space == space or str(a.ip) == preferred])
            for d in nics
        ]
        return [d for d in filtered_devices if d.addresses]

    def missing(self, machine: int, space: str) -> str:
        """Return Juju's error message if the machine has no address in this space, or "" if it has one."""
        if any(d.addresses for d in self.bound(machine, space)):
            return ""
        names = sorted({d.subnet.space for d in self.devices.get(machine, []) if d.addresses})
        space_list = ", ".join(f'"{n}"' for n in names)
        return f'machine "{machine}" has no devices in space "{space}", only spaces {space_list}'


def network_info(devices: list[Device]) -> dict[str, Any]:
    """Return the output of network-get for these devices."""
    bind_addresses: list[Mapping[str, Any]] = []
    ingress: list[str] = []
    egress: list[str] = []
    for device in devices:
        addresses: list[dict[str, str]] = []
        for a in device.addresses:
            ip = str(a.ip)
            # Use the subnet, not the address with its prefix: ops rejects a CIDR with host bits set.
            addresses.append({"hostname": "", "value": ip, "address": ip, "cidr": str(a.network)})
            ingress.append(ip)
            egress.append(f"{ip}/{a.ip.max_prefixlen}")
        bind_addresses.append(
            {"mac-address": device.mac, "interface-name": device.name, "addresses": addresses or None}
        )
    return {"bind-addresses": bind_addresses, "egress-subnets": egress[:1], "ingress-addresses": ingress}
