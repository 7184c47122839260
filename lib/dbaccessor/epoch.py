"""The epoch of a cluster, for all modules that store, send or show it."""

from __future__ import annotations

import msgspec


class Epoch(msgspec.Struct, frozen=True):
    """A number that rises with each forced reconfiguration, and a random tag to tell epochs of equal number apart."""

    number: int
    tag: str

    def __str__(self) -> str:
        return f"{self.number} ({self.tag})"
