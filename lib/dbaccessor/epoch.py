"""The epoch of a cluster, for all modules that store, send or show it."""

from __future__ import annotations

import msgspec


class Epoch(msgspec.Struct, frozen=True):
    """A number that rises with each forced reconfiguration, and a random tag to tell epochs of equal number apart.

    The tag of the first epoch is the cluster's id. Each later tag is that id, a hyphen, and a random part. So every
    version stores and passes on the id, also one that does not know of it.
    """

    number: int
    tag: str

    @property
    def cluster_id(self) -> str:
        return self.tag.partition("-")[0]

    @property
    def has_new_id(self) -> bool:
        """Return whether a version up to 0.3.0 began this epoch after another, and so gave the cluster a new id."""
        return self.number > 1 and self.tag == self.cluster_id

    def __str__(self) -> str:
        return f"{self.number} ({self.tag})"
