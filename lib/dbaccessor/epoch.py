"""Defines a cluster's epoch, for all modules that store, send or display it."""

from __future__ import annotations

import msgspec


class Epoch(msgspec.Struct, frozen=True):
    """A number that increases with each forced reconfiguration, and a random tag to distinguish equal numbers.

    The first epoch's tag is the cluster id. Each later tag is that id, a hyphen and a random suffix. Every version
    therefore stores and propagates the id, even one that predates cluster ids.
    """

    number: int
    tag: str

    @property
    def cluster_id(self) -> str:
        return self.tag.partition("-")[0]

    @property
    def has_new_id(self) -> bool:
        """Return whether version 0.3.0 or earlier started this epoch after another, which changed the cluster id."""
        return self.number > 1 and self.tag == self.cluster_id

    def __str__(self) -> str:
        return f"{self.number} ({self.tag})"
