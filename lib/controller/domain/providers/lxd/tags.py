"""Names and tags our containers, to distinguish them from any others in the project."""

from __future__ import annotations

import hashlib
from dataclasses import asdict, dataclass, fields
from typing import Final

from controller.domain.providers.lxd.project import Container

_PREFIX: Final = "user.ha-controller."


@dataclass(frozen=True)
class Tags:
    """The uuids of a container's cluster, model and machine."""

    cluster: str
    model: str
    machine: str

    @property
    def name(self) -> str:
        """The container's name. It depends on the cluster, because a restored copy has the same machine uuids."""
        owner = hashlib.sha256(f"{self.cluster} {self.model}".encode()).hexdigest()[:8]
        return f"ha-{owner}-{self.machine}"

    @property
    def config(self) -> dict[str, str]:
        return {_PREFIX + key: value for key, value in asdict(self).items()}


def of_own(container: Container, cluster: str) -> Tags | None:
    """Return the container's tags if this cluster created it, else None.

    The name must match too, because `lxc copy` copies the tags.
    """
    config = container.config or {}
    tags = Tags(*(config.get(_PREFIX + field.name, "") for field in fields(Tags)))
    return tags if tags.cluster == cluster and tags.name == container.name else None
