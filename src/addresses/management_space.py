"""Finds this unit's subnets in the management space (the `juju-mgmt-space` option). Pure.

The option provides the name of the space. The subnets are those that network-get reports for the `management` binding.
If network-get fails, the unit contributes no subnets and reports that in its status. It does not keep reporting its
previous subnets, because they may belong to a different space after `juju bind`.

A charm cannot ask Juju whether a space exists, or which space an endpoint is bound to. However, if `management` was
never bound, it has the same addresses as `db-cluster`, and the application status points that out.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from addresses.bind_address import Candidate
from controller.api.scopes import Scope, scope_of
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem

OPTION = "juju-mgmt-space"
BINDING = "management"

# Addresses in these scopes are unreachable from other machines, so they are never given to agents.
_UNREACHABLE_SCOPES = (Scope.LOCAL_MACHINE, Scope.LINK_LOCAL, Scope.UNKNOWN)


@dataclass(frozen=True)
class SpaceRequest:
    """The configured management space, as seen by this unit.

    - `name`: the space, or "" for none. None means that the option is invalid, which leaves the current space unchanged
    - `subnets`: this unit's subnets in the space
    - `problem`: a problem for the unit status
    - `note`: a note for the application status
    """

    name: str | None = ""
    subnets: tuple[str, ...] = ()
    problem: Problem | None = None
    note: Problem | None = None


def find(
    name: str, app: str, candidates: Sequence[Candidate], failure: str = "", others: Sequence[Candidate] = ()
) -> SpaceRequest:
    """Return the space `name` with the subnets of this unit's addresses on the `management` binding.

    `candidates` are those addresses, in any order and possibly with duplicates. `failure` is the error message if
    network-get failed. `others` are the addresses on the `db-cluster` binding.
    """
    if failure or not candidates:
        return SpaceRequest(name, problem=Code.MANAGEMENT_EMPTY(space=name, app=app, detail=failure))
    usable = [
        c for c in candidates if scope_of(c.address) not in _UNREACHABLE_SCOPES and c.subnet and not c.duplicate_reason
    ]
    if not usable:
        listing = "; ".join(f"{c}: {c.kind}" for c in sorted(set(candidates)))
        return SpaceRequest(name, problem=Code.MANAGEMENT_UNREACHABLE(space=name, app=app, addresses=listing))
    subnets = tuple(sorted({c.subnet for c in usable}))
    if {c.address for c in candidates} != {c.address for c in others}:
        return SpaceRequest(name, subnets)
    return SpaceRequest(name, subnets, note=Code.MANAGEMENT_NOT_BOUND(space=name, app=app, subnets=", ".join(subnets)))
