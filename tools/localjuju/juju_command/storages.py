"""Juju's commands for storages: list, attach, detach and remove them."""

from __future__ import annotations

from localjuju import storages
from localjuju.juju_command import options
from localjuju.server import view


def storage(words: list[str]) -> None:
    """List storage volumes and their units."""
    parser = options.Parser("storage", formats=("tabular", "json", "yaml"))
    parser.refuse("--filesystem", "--volume", value=False)
    chosen = parser.parse_intermixed_args(words)
    shape = options.client(chosen.model).call("storage")
    options.show(shape, chosen.format, view.storage_text(shape))


def storage_pools(words: list[str]) -> None:
    """List the storage pools."""
    parser = options.Parser("storage-pools", formats=("tabular", "json", "yaml"))
    chosen = parser.parse_intermixed_args(words)
    pools = sorted(storages.POOLS)
    lines = ["Name    Provider  Attributes", *(f"{pool:<8}{pool}" for pool in pools)]
    options.show({pool: {"provider": pool} for pool in pools}, chosen.format, "\n".join([*lines, ""]))


def attach_storage(words: list[str]) -> None:
    """Attach detached storage volumes to a unit."""
    parser = options.Parser("attach-storage")
    parser.add_argument("unit")
    parser.add_argument("storage", nargs="+")
    chosen = parser.parse_intermixed_args(words)
    options.client(chosen.model).call("attach-storage", unit=chosen.unit, ids=chosen.storage)


def detach_storage(words: list[str]) -> None:
    """Detach storage volumes from their units, keeping the data."""
    _each("detach-storage", words)


def remove_storage(words: list[str]) -> None:
    """Remove detached storage volumes and their data."""
    _each("remove-storage", words)


def _each(command: str, words: list[str]) -> None:
    parser = options.Parser(command)
    parser.add_argument("storage", nargs="+")
    parser.refuse("--force", "--no-destroy", value=False)
    chosen = parser.parse_intermixed_args(words)
    options.client(chosen.model).call(command, ids=chosen.storage)
