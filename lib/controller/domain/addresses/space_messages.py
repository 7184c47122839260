"""controllerd's responses to hactl's space requests. hactl loads this module, so it imports no database code."""

from __future__ import annotations

import msgspec


class Space(msgspec.Struct, frozen=True):
    """One space. The default space has no subnets: it contains all addresses that are in no other space."""

    name: str
    subnets: tuple[str, ...]


class Answer(msgspec.Struct, frozen=True, rename="kebab"):
    """The response to any space request: all spaces, and each controller's published addresses.

    `charm_space` names the space that the charm has set, which only the charm can change. The `notes` tell the
    operator, for example, which controller has no address in the management space.
    """

    spaces: tuple[Space, ...]
    management_space: str
    charm_space: str
    agents: dict[str, tuple[str, ...]]
    clients: dict[str, tuple[str, ...]]
    notes: tuple[str, ...]
