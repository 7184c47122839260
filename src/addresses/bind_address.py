"""Chooses the one address of a binding that Dqlite may use, or says why there is not exactly one.

Pure. An address can be used if its scope is *local-cloud*, and if no other machine has the same address. If the unit
has already published such an address to the other units (`shared`), it keeps that address. Otherwise, it prefers
lasting addresses to those that may move or expire, and then IPv4 to IPv6. If the binding has no address at all, the
network is not ready yet, and the unit waits. If no address can be used, or if several remain, an operator must act: the
unit is blocked, and the reason names the addresses.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Container, Iterable
from dataclasses import dataclass, replace

from controller.api.scopes import Scope, parse, scope_of


@dataclass(frozen=True, order=True)
class Candidate:
    """One address in a reply of network-get. `subnet` is "" if Juju does not know it.

    - `everywhere`: why other machines have this address too, "" if nothing shows that
    - `passing`: why this address may move to another machine or expire, "" if nothing shows that
    """

    address: str
    interface: str = ""
    subnet: str = ""
    everywhere: str = ""
    passing: str = ""

    @property
    def kind(self) -> str:
        """What a message says about an address that is not used."""
        return self.everywhere or scope_of(self.address) or "not a bindable address"

    def __str__(self) -> str:
        place = ", ".join(p for p in (self.interface, self.subnet) if p)
        return f"{self.address} ({place})" if place else self.address


@dataclass(frozen=True)
class Unique:
    """Exactly one address is to be used. `present` contains every address of the binding that may be used."""

    address: str
    present: frozenset[str]


@dataclass(frozen=True)
class Missing:
    """There is no address at all: the network is not ready yet."""

    present: frozenset[str] = frozenset()

    @property
    def reason(self) -> str:
        return "no address on the db-cluster binding yet"


@dataclass(frozen=True)
class NoneLocal:
    """There are addresses, but none of them may be used."""

    rejected: tuple[Candidate, ...]
    present: frozenset[str] = frozenset()

    def reason(self, app: str) -> str:
        named = "; ".join(f"{c}: {c.kind}" for c in self.rejected)
        return f"run `juju bind {app} db-cluster=<space>`: no local-cloud address among {named}"


@dataclass(frozen=True)
class Ambiguous:
    """Several addresses may be used. `rejected` contains those that may not."""

    candidates: tuple[Candidate, ...]
    present: frozenset[str]
    rejected: tuple[Candidate, ...] = ()

    @property
    def curable_by_bind(self) -> bool:
        """Whether `juju bind` can help. It selects a subnet, so it helps if some subnet has exactly one candidate."""
        subnets = [ipaddress.ip_network(c.subnet, strict=False) for c in self.candidates if c.subnet]
        addresses = [ipaddress.ip_address(c.address) for c in self.candidates]
        return any(sum(address in subnet for address in addresses) == 1 for subnet in subnets)

    def reason(self, app: str) -> str:
        named = "; ".join(map(str, self.candidates))
        if self.curable_by_bind:
            return f"run `juju bind {app} db-cluster=<space>` to choose between several local-cloud addresses: {named}"
        return (
            "several local-cloud addresses in one subnet; remove one, because a binding cannot choose between them:"
            f" {named}"
        )


Choice = Unique | Missing | NoneLocal | Ambiguous


def choose(candidates: Iterable[Candidate], shared: str = "", elsewhere: Container[str] = ()) -> Choice:
    """Return the address of a binding to use, or say why there is not exactly one.

    `shared` is the address that this unit has already published, and `elsewhere` are addresses that other units have.
    Order and repetition of the candidates do not matter, so a reordered reply never changes the answer.
    """
    known = sorted({_normal(c) for c in candidates if c.address})
    if not known:
        return Missing()
    usable = _one_entry_each(c for c in known if _is_usable(c))
    rejected = tuple(c for c in known if not _is_usable(c))
    if not usable:
        return NoneLocal(rejected)
    present = frozenset(c.address for c in usable)
    own = [c for c in usable if c.address not in elsewhere] or usable
    if any(c.address == shared for c in own):
        return Unique(shared, present)
    lasting = [c for c in own if not (c.passing or _is_without_network(c))] or own
    preferred = [c for c in lasting if ":" not in c.address] or lasting
    if len(preferred) == 1:
        return Unique(preferred[0].address, present)
    return Ambiguous(tuple(preferred), present, rejected)


def share(choice: Choice | None, shared: str) -> str:
    """Return the address to publish now, "" if there is none yet. `choice` is None if Juju did not answer.

    A published address can be replaced by another one, but is never removed. So a short failure of the network or an
    ambiguous binding does not separate a running member from the others. The address may change while the node runs:
    the node then listens on the new address, and stays the same member.
    """
    return choice.address if isinstance(choice, Unique) else shared


def _is_usable(candidate: Candidate) -> bool:
    return not candidate.everywhere and scope_of(candidate.address) is Scope.LOCAL_CLOUD


def _is_without_network(candidate: Candidate) -> bool:
    """Return whether the subnet is a /32 or a /128, which is typical of a virtual IP address."""
    return candidate.subnet.endswith("/128" if ":" in candidate.subnet else "/32")


def _normal(candidate: Candidate) -> Candidate:
    ip = parse(candidate.address)
    return candidate if ip is None else replace(candidate, address=str(ip))


def _one_entry_each(candidates: Iterable[Candidate]) -> list[Candidate]:
    # An address on two interfaces, such as a bridge and its port, is still one address.
    return list({c.address: c for c in reversed(list(candidates))}.values())[::-1]
