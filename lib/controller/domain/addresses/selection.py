"""Pure functions that compute the address lists for agents and clients from the controllers' reported addresses.

docs/explanation/controller-ha.md describes the contents and order of each list. The lists include loopback addresses
only if all nodes bind to loopback, which means that the cluster runs on one machine.
"""

from __future__ import annotations

import ipaddress
import itertools
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from controller.api import scopes
from controller.api.scopes import HostPort, Purpose, Scope
from dbaccessor.conf import DEFAULT_SPACE
from dbaccessor.support import natural_order

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


@dataclass(frozen=True)
class Spaces:
    """All spaces, with or without subnets, and the space of each subnet."""

    of_subnet: Mapping[Network, str]
    names: frozenset[str] = frozenset()

    def of(self, address: str) -> str:
        """Return the space of the narrowest subnet that contains the address. Host names are in the default space."""
        ip = scopes.parse(address)
        containing = [network for network in self.of_subnet if ip is not None and ip in network]
        if not containing:
            return DEFAULT_SPACE
        return self.of_subnet[max(containing, key=lambda network: network.prefixlen)]

    def subnets(self, space: str) -> frozenset[Network]:
        return frozenset(network for network, name in self.of_subnet.items() if name == space)

    def within(self, space: str, networks: Iterable[Network]) -> list[Network]:
        """Return the `networks` that are contained in a subnet of this space."""
        pairs = itertools.product(networks, self.subnets(space))
        inside = {n for n, subnet in pairs if n.network_address in subnet and n.prefixlen >= subnet.prefixlen}
        return sorted(inside, key=str)

    def overriding(self, space: str) -> list[Network]:
        """Return the subnets of other spaces that are nested in a subnet of this space, and so take precedence."""
        return self.within(space, (network for network, name in self.of_subnet.items() if name != space))

    def knows(self, space: str) -> bool:
        return space == DEFAULT_SPACE or space in self.names or space in self.of_subnet.values()


@dataclass(frozen=True)
class Controller:
    """One controller and the addresses that it reported. `bind_address` is where its Dqlite node listens, or ""."""

    controller_id: str
    addresses: tuple[str, ...]
    bind_address: str = ""
    port: int = 17070


# The list for agents or for clients. It maps each controller's id to its addresses, the best address first.
Servers = Mapping[str, tuple[HostPort, ...]]


@dataclass(frozen=True)
class Selection:
    """The lists for agents and for clients, and notes for the operator about controllers without a suitable address.

    `fallbacks` are controllers without an address inside the management space. `skipped` are controllers without any
    address that another machine can dial.
    """

    agents: Servers
    clients: Servers
    fallbacks: tuple[str, ...] = ()
    skipped: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


def select(controllers: Iterable[Controller], spaces: Spaces, management_space: str = "") -> Selection:
    """Return the lists for agents and for clients. The order of controllers and addresses in the input is ignored."""
    controllers = sorted(controllers, key=lambda c: natural_order.key(c.controller_id))
    on_one_machine = all(scopes.scope_of(c.bind_address) is Scope.LOCAL_MACHINE for c in controllers)
    agent_purpose, client_purpose = (
        (Purpose.MACHINE_OR_CLOUD_LOCAL,) * 2 if on_one_machine else (Purpose.CLOUD_LOCAL, Purpose.PUBLIC)
    )
    agents: dict[str, tuple[HostPort, ...]] = {}
    clients: dict[str, tuple[HostPort, ...]] = {}
    fallbacks: list[str] = []
    skipped: list[str] = []
    notes: list[str] = []
    for controller in controllers:
        usable = _usable_addresses(controller, on_one_machine)
        if not usable:
            skipped.append(controller.controller_id)
            continue
        in_space = [a for a in usable if spaces.of(a) == management_space]
        if management_space and not in_space:
            fallbacks.append(controller.controller_id)
            notes.append(_describe_fallback(controller, spaces, management_space))
        agents[controller.controller_id] = _prioritise_addresses(controller, in_space or usable, agent_purpose)
        clients[controller.controller_id] = _prioritise_addresses(controller, usable, client_purpose)
    if agents:
        notes += [f"controller {i} has no address that another machine can dial, so it is not listed" for i in skipped]
    else:
        subject = f"none of the controllers {', '.join(skipped)}" if skipped else "no controller"
        notes = [f"{subject} has an address that another machine can dial; keeping the last published list"]
    return Selection(agents, clients, tuple(fallbacks), tuple(skipped), tuple(dict.fromkeys(notes)))


def same(one: Servers, other: Servers) -> bool:
    """Return whether both lists contain the same addresses for the same controllers, ignoring order."""
    return {i: frozenset(servers) for i, servers in one.items()} == {i: frozenset(s) for i, s in other.items()}


def _usable_addresses(controller: Controller, on_one_machine: bool) -> list[str]:
    def is_usable(address: str) -> bool:
        return scopes.can_be_dialled(address) or (on_one_machine and scopes.scope_of(address) is Scope.LOCAL_MACHINE)

    usable = [*filter(is_usable, controller.addresses)] or [*filter(is_usable, [controller.bind_address])]
    return natural_order.sort({str(scopes.parse(address) or address) for address in usable})


def _prioritise_addresses(controller: Controller, addresses: Iterable[str], purpose: Purpose) -> tuple[HostPort, ...]:
    return scopes.prioritised((HostPort(address, controller.port) for address in addresses), purpose)


def _describe_fallback(controller: Controller, spaces: Spaces, space: str) -> str:
    if not spaces.knows(space):
        return f"juju-mgmt-space is {space}, but no such space exists: agents get all addresses"
    return (
        f"controller {controller.controller_id} has no address in juju-mgmt-space {space}:"
        " agents get all of its addresses; give it an address there, or choose another space"
    )
