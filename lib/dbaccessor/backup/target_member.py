"""Chooses the member id when restoring into an empty state directory.

The restored data is stamped with that id, and a member with a different id would never start on it.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Collection, Mapping
from typing import Final

from dbaccessor import errors
from dbaccessor.network import lookup
from dbaccessor.support import natural_order

_LOOKUP_SECONDS: Final = 5.0


def choose(maker: str, members: Mapping[str, str], local: Collection[str]) -> str:
    """Return the id of the member that will run here. Raises Refused if the operator has to specify it.

    `maker` is the member that made the backup. `members` maps the backup's member ids to addresses, and `local`
    contains the ids whose address is on this machine.
    """
    if len(members) <= 1 or maker in local:
        return maker
    if len(local) == 1:
        return next(iter(local))
    if members.get(maker) == maker:  # A member without an explicit id adopts the stored one at a new address.
        return maker
    raise errors.Refused(
        "the directory is new, so add --member with the id of the member that will use it; the backup's members are"
        f" {', '.join(natural_order.sort(members))}"
    )


async def on_this_machine(members: Mapping[str, str]) -> list[str]:
    """Return the ids of the members whose address belongs to this machine."""
    results = await asyncio.gather(*map(_is_local, members.values()))
    return [member for member, is_local in zip(members, results, strict=True) if is_local]


async def _is_local(address: str) -> bool:
    with contextlib.suppress(OSError, ValueError):
        for endpoint in await lookup.resolve(address, 0, _LOOKUP_SECONDS, local_only=False):
            family = socket.AF_INET6 if ":" in endpoint.ip else socket.AF_INET
            with contextlib.suppress(OSError), socket.socket(family) as trial:
                trial.bind((endpoint.ip, 0))
                return True
    return False
