"""A model's storage volumes: the file systems that charms have requested, and the unit that each is attached to.

As in Juju, a volume in the `rootfs` pool is a directory on its unit's machine, and is destroyed with that machine. A
volume in the `lxd` pool outlives its unit, and can be attached to another one. This module does no I/O.
"""

from __future__ import annotations

import re
import uuid
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from localjuju import versions

ROOTFS = "rootfs"
POOLS = (ROOTFS, "lxd")
_MEBIBYTES = {"": 1, "M": 1, "G": 1024, "T": 1024 * 1024}


class BadStorage(Exception):
    """The storage request was rejected. The message explains why."""


@dataclass(frozen=True)
class Range:
    """The number of volumes that a unit can have for one storage name. `most` is None if there is no limit."""

    least: int = 1
    most: int | None = 1


@dataclass(frozen=True)
class StorageRequest:
    """The volumes to create for each new unit, as given by `--storage NAME=POOL,COUNT,SIZE`."""

    pool: str = ROOTFS
    count: int | None = None  # None means the charm's minimum.
    mebibytes: int = 1024


@dataclass
class Storage:
    """One file system, mounted at `location` on `unit`.

    `unit` is "" while the volume is detached. `destroy_with_unit` overrides the pool's default.
    """

    id: str
    pool: str
    mebibytes: int
    unit: str = ""
    location: str = ""
    is_detaching: bool = False
    destroy_with_unit: bool = False

    @property
    def name(self) -> str:
        return self.id.partition("/")[0]

    @property
    def ends_with_unit(self) -> bool:
        return self.pool == ROOTFS or self.destroy_with_unit


def parse_range(text: object) -> Range:
    """Return the range that a charm's metadata gives as "2", "0-1", "1-" or "1+". Raises ValueError."""
    least, sign, most = re.fullmatch(r"(\d+)([-+]?)(\d*)", str(text).strip()).groups()  # type: ignore[union-attr]
    return Range(int(least), int(most) if most else None if sign else int(least))


def parse_request(text: str) -> StorageRequest:
    """Parse `POOL,COUNT,SIZE`. Each part is optional, and they can be in any order. Raises BadStorage."""
    pool, count, mebibytes = ROOTFS, 1, 1024
    for word in filter(None, text.split(",")):
        if word.isdecimal():
            count = int(word)
        elif size := re.fullmatch(r"(\d+)([MGT])(?:i?B)?", word):
            mebibytes = int(size[1]) * _MEBIBYTES[size[2]]
        elif word in POOLS:
            pool = word
        else:
            raise BadStorage(f'pool "{word}" not found; localjuju has {", ".join(POOLS)}')
    return StorageRequest(pool, count, mebibytes)


@dataclass
class Storages:
    """All of a model's storage volumes, by id."""

    juju: versions.Version = versions.DEFAULT
    known: dict[str, Storage] = field(default_factory=dict)
    next_number: int = 0

    def get(self, storage_id: str) -> Storage:
        if storage_id not in self.known:
            raise BadStorage(f'storage "{storage_id}" not found')
        return self.known[storage_id]

    def of(self, unit: str) -> list[Storage]:
        """Return the volumes that are attached to this unit."""
        return [storage for storage in self.known.values() if storage.unit == unit]

    def provide(self, unit: str, ranges: Mapping[str, Range], requests: Mapping[str, StorageRequest]) -> None:
        """Create and attach the volumes that the unit is missing."""
        for name, limits in ranges.items():
            request = requests.get(name, StorageRequest())
            existing_count = sum(storage.name == name for storage in self.of(unit))
            for _ in range(existing_count, limits.least if request.count is None else request.count):
                storage = Storage(f"{name}/{self.next_number}", request.pool, request.mebibytes)
                self.known[storage.id] = storage
                self.next_number += 1
                self.attach(storage.id, unit)

    def attach(self, storage_id: str, unit: str) -> None:
        """Attach the volume to the unit, and choose its mount point."""
        storage = self.get(storage_id)
        storage.unit = unit
        storage.location = self.juju.storage_location.format(id=storage_id, attachment=uuid.uuid4())

    def check(self, ids: Iterable[str], ranges: Mapping[str, Range], unit: str = "") -> None:
        """Raise BadStorage unless all these volumes can be attached to the unit. Omit `unit` for a new unit."""
        names = [self.get(storage_id).name for storage_id in ids] + [s.name for s in self.of(unit) if unit]
        for storage_id in ids:
            if self.known[storage_id].unit:
                raise BadStorage(f"storage {storage_id} is attached to {self.known[storage_id].unit}")
        for name in names:
            if name not in ranges:
                raise BadStorage(f'charm storage "{name}" not found')
            most = ranges[name].most
            if most is not None and names.count(name) > most:
                raise BadStorage(f'the charm allows at most {most} of storage "{name}" per unit')

    def detach(self, storage_id: str, ranges: Mapping[str, Range]) -> None:
        """Mark the volume as detaching, which triggers its unit's storage-detaching hook."""
        storage = self.get(storage_id)
        if not storage.unit:
            raise BadStorage(f"storage {storage_id} is not attached")
        if storage.pool == ROOTFS:
            raise BadStorage(f"storage {storage_id} is in the {ROOTFS} pool and cannot be detached from its machine")
        if sum(other.name == storage.name for other in self.of(storage.unit)) <= ranges[storage.name].least:
            raise BadStorage(f"the charm of {storage.unit} requires storage {storage_id}")
        storage.is_detaching = True

    def release(self, storage_id: str) -> None:
        """Record that the volume has been detached, and delete it if it cannot outlive its unit."""
        storage = self.known[storage_id]
        storage.unit, storage.is_detaching = "", False
        if storage.ends_with_unit:
            del self.known[storage_id]

    def remove(self, storage_id: str) -> None:
        if owner := self.get(storage_id).unit:
            raise BadStorage(f"storage {storage_id} is attached to {owner}: detach it first")
        del self.known[storage_id]
