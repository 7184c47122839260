"""Finds this unit's subnets in the space `juju-mgmt-space`, from the addresses of the binding `management`.

Pure. The option names the space. The subnets are those of this unit's addresses on the binding, as network-get returns
them. Nothing is guessed: if Juju does not answer, the unit adds no subnet, and its status says so.

A charm cannot ask Juju whether a space exists, or to which space an endpoint is bound. But if `management` was never
bound, it has the same addresses as `db-cluster`. In that case, the application's status points this out.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from addresses.bind_address import Candidate
from controller.api.scopes import Scope, scope_of

OPTION = "juju-mgmt-space"
BINDING = "management"

# Other machines cannot dial addresses of these scopes, so agents never get such addresses.
_NOT_FROM_AFAR = (Scope.LOCAL_MACHINE, Scope.LINK_LOCAL, Scope.UNKNOWN)


@dataclass(frozen=True)
class SpaceRequest:
    """The management space that the operator wants, as this unit sees it.

    - `name`: the space; "" if none is wanted; None if the option is invalid, which leaves the current space unchanged
    - `subnets`: this unit's part of the space
    - `blocked`, `waiting`: texts for the unit's status, "" for none
    - `note`: a text for the application's status, "" for none
    """

    name: str | None = ""
    subnets: tuple[str, ...] = ()
    blocked: str = ""
    waiting: str = ""
    note: str = ""


def find(
    name: str, app: str, candidates: Sequence[Candidate], failure: str = "", others: Sequence[Candidate] = ()
) -> SpaceRequest:
    """Return the space `name`, with the subnets of this unit's addresses on the binding `management`.

    `candidates` are these addresses, in any order, repeated or not. If network-get failed, `failure` is its error
    message. `others` are the addresses on the binding `db-cluster`.
    """
    remedy = (
        f"run `juju bind {app} {BINDING}=<space>` or give this unit an address in the space; until then,"
        " agents get all of its addresses"
    )
    if failure or not candidates:
        return SpaceRequest(
            name, waiting=f"{OPTION} is {name}: {failure or f'no address on the {BINDING} binding'}; {remedy}"
        )
    usable = [c for c in candidates if scope_of(c.address) not in _NOT_FROM_AFAR and c.subnet and not c.everywhere]
    if not usable:
        named = "; ".join(f"{c}: {c.kind}" for c in sorted(set(candidates)))
        return SpaceRequest(
            name, blocked=f"{OPTION} is {name}: {remedy}; no address is reachable by agents among {named}"
        )
    subnets = tuple(sorted({c.subnet for c in usable}))
    if {c.address for c in candidates} != {c.address for c in others}:
        return SpaceRequest(name, subnets)
    note = f"{OPTION} is {name}: agents dial {', '.join(subnets)}, the subnets of db-cluster"
    return SpaceRequest(name, subnets, note=f"{note}; to use other subnets, run `juju bind {app} {BINDING}=<space>`")
