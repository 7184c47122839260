"""Juju's storage commands: list, attach, detach and remove volumes."""

from __future__ import annotations

from localjuju import storages
from localjuju.juju_command import options
from localjuju.server import view


def storage(words: list[str]) -> None:
    """List storage volumes and their units."""
    parser = options.Parser("storage", formats=("tabular", "json", "yaml"))
    parser.refuse("--filesystem", "--volume", value=False)
    args = parser.parse_intermixed_args(words)
    shape = options.client(args.model).call("storage")
    options.show(shape, args.format, view.storage_text(shape))


def storage_pools(words: list[str]) -> None:
    """List the storage pools."""
    parser = options.Parser("storage-pools", formats=("tabular", "json", "yaml"))
    args = parser.parse_intermixed_args(words)
    pools = sorted(storages.POOLS)
    lines = ["Name    Provider  Attributes", *(f"{pool:<8}{pool}" for pool in pools)]
    options.show({pool: {"provider": pool} for pool in pools}, args.format, "\n".join([*lines, ""]))


def attach_storage(words: list[str]) -> None:
    """Attach detached storage volumes to a unit."""
    parser = options.Parser("attach-storage")
    parser.add_argument("unit")
    parser.add_argument("storage", nargs="+")
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call("attach-storage", unit=args.unit, ids=args.storage)


def detach_storage(words: list[str]) -> None:
    """Detach storage volumes from their units, keeping the data."""
    _call_with_ids("detach-storage", words)


def remove_storage(words: list[str]) -> None:
    """Remove detached storage volumes and their data."""
    _call_with_ids("remove-storage", words)


def _call_with_ids(command: str, words: list[str]) -> None:
    parser = options.Parser(command)
    parser.add_argument("storage", nargs="+")
    parser.refuse("--force", "--no-destroy", value=False)
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call(command, ids=args.storage)
