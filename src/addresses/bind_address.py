"""Chooses the address of a binding that Dqlite binds to, or explains why there is no unique choice. Pure.

An address is usable if its scope is *local-cloud* and no other machine has the same address. A unit that has already
published a usable address keeps it. Otherwise, it prefers stable addresses to those that may move or expire,
and then IPv4 to IPv6.

If the binding has no address at all, the network is not ready yet and the unit waits. If no address is usable, or
several are equally good, the unit is blocked with a message that lists them.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Container, Iterable
from dataclasses import dataclass, replace

from controller.api.scopes import Scope, parse, scope_of
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem


@dataclass(frozen=True, order=True)
class Candidate:
    """An address returned by network-get. `subnet` is "" if Juju does not know it.

    - `duplicate_reason`: the reason to believe that other machines also have this address, or ""
    - `temporary_reason`: the reason to believe that this address may move to another machine or expire, or ""
    """

    address: str
    interface: str = ""
    subnet: str = ""
    duplicate_reason: str = ""
    temporary_reason: str = ""

    @property
    def kind(self) -> str:
        """The reason why this address was rejected, for status messages."""
        return self.duplicate_reason or scope_of(self.address) or "not a bindable address"

    def __str__(self) -> str:
        location = ", ".join(p for p in (self.interface, self.subnet) if p)
        return f"{self.address} ({location})" if location else self.address


@dataclass(frozen=True)
class Unique:
    """There is a single best address. `usable_addresses` contains all usable addresses of the binding."""

    address: str
    usable_addresses: frozenset[str]


@dataclass(frozen=True)
class Missing:
    """There is no address at all: the network is not ready yet."""

    usable_addresses: frozenset[str] = frozenset()

    def problem(self, app: str) -> Problem:
        return Code.BINDING_EMPTY()


@dataclass(frozen=True)
class NoneLocal:
    """There are addresses, but none is usable."""

    rejected: tuple[Candidate, ...]
    usable_addresses: frozenset[str] = frozenset()

    def problem(self, app: str) -> Problem:
        listing = "; ".join(f"{c}: {c.kind}" for c in self.rejected)
        return Code.BINDING_NOT_LOCAL(app=app, addresses=listing)


@dataclass(frozen=True)
class Ambiguous:
    """Several usable addresses are equally good. `rejected` contains the unusable ones."""

    candidates: tuple[Candidate, ...]
    usable_addresses: frozenset[str]
    rejected: tuple[Candidate, ...] = ()

    @property
    def can_fix_with_binding(self) -> bool:
        """Whether `juju bind` can help. It selects a subnet, so it helps if some subnet has exactly one candidate."""
        subnets = [ipaddress.ip_network(c.subnet, strict=False) for c in self.candidates if c.subnet]
        addresses = [ipaddress.ip_address(c.address) for c in self.candidates]
        return any(sum(address in subnet for address in addresses) == 1 for subnet in subnets)

    def problem(self, app: str) -> Problem:
        code = Code.BINDING_AMBIGUOUS if self.can_fix_with_binding else Code.SUBNET_AMBIGUOUS
        return code(app=app, addresses="; ".join(map(str, self.candidates)))


Choice = Unique | Missing | NoneLocal | Ambiguous


def choose(candidates: Iterable[Candidate], published_address: str = "", elsewhere: Container[str] = ()) -> Choice:
    """Return the address to bind to, or the reason why there is no unique choice.

    `published_address` is this unit's current address, and `elsewhere` contains the other units' addresses.
    The result does not depend on the order of the candidates or on duplicates.
    """
    normalized = sorted({_normalize(c) for c in candidates if c.address})
    if not normalized:
        return Missing()
    usable = _deduplicate(c for c in normalized if _is_usable(c))
    rejected = tuple(c for c in normalized if not _is_usable(c))
    if not usable:
        return NoneLocal(rejected)
    usable_addresses = frozenset(c.address for c in usable)
    exclusive = [c for c in usable if c.address not in elsewhere] or usable
    if any(c.address == published_address for c in exclusive):
        return Unique(published_address, usable_addresses)
    stable = [c for c in exclusive if not (c.temporary_reason or _is_single_host_subnet(c))] or exclusive
    preferred = [c for c in stable if ":" not in c.address] or stable
    if len(preferred) == 1:
        return Unique(preferred[0].address, usable_addresses)
    return Ambiguous(tuple(preferred), usable_addresses, rejected)


def address_to_publish(choice: Choice | None, published_address: str) -> str:
    """Return the address to publish, or "" if there is none yet. `choice` is None if network-get failed.

    A published address can be replaced but is never withdrawn, so that a brief network failure or an ambiguous binding
    does not cut a running member off from the others. If the address changes while the node is running, the node
    listens on the new address and remains the same member.
    """
    return choice.address if isinstance(choice, Unique) else published_address


def _is_usable(candidate: Candidate) -> bool:
    return not candidate.duplicate_reason and scope_of(candidate.address) is Scope.LOCAL_CLOUD


def _is_single_host_subnet(candidate: Candidate) -> bool:
    """Return whether the subnet is a /32 or a /128, which is typical of a virtual IP address."""
    return candidate.subnet.endswith("/128" if ":" in candidate.subnet else "/32")


def _normalize(candidate: Candidate) -> Candidate:
    ip = parse(candidate.address)
    return candidate if ip is None else replace(candidate, address=str(ip))


def _deduplicate(candidates: Iterable[Candidate]) -> list[Candidate]:
    # An address on two interfaces, such as a bridge and its port, is still one address.
    return list({c.address: c for c in reversed(list(candidates))}.values())[::-1]
