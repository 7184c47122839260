"""A controllerd plugin that adds leases to each model, as plugins with their own single-instance workers do."""

from __future__ import annotations

from pathlib import Path

from controller.domain.models.model import Model
from controller.engine import Getter, Manifold, Manifolds, Worker
from controller.leases import Key, Manager, Singular
from controller.leases.timing import DURATION_SECONDS

LEASES_PER_MODEL = 5
_NAMESPACE = "bench"
_ENTRY_POINT = "[ha_controller.model_manifolds]\nbench = bench.more_leases:manifolds\n"


def install(folder: Path) -> None:
    """Install the plugin for programs that have this directory on their path."""
    package = folder / "bench-1.dist-info"
    package.mkdir(parents=True)
    (package / "METADATA").write_text("Metadata-Version: 2.1\nName: bench\nVersion: 1\n")
    (package / "entry_points.txt").write_text(_ENTRY_POINT)


def manifolds(model: Model) -> Manifolds:
    return {f"bench-flag-{n}": _flag(Key(_NAMESPACE, model.uuid, str(n))) for n in range(1, LEASES_PER_MODEL)}


def _flag(key: Key) -> Manifold:
    def start(get: Getter) -> Worker:
        manager = get("lease-manager", Manager)
        manager.namespaces.add(_NAMESPACE)
        return Singular(manager, key, DURATION_SECONDS)

    return Manifold(start, ("lease-manager",))
