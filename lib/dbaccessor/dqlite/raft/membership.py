"""Reads the cluster's membership from the log of a stopped node.

In raft, a membership change takes effect as soon as it is in the log, even before it is committed. The newest change in
the log therefore applies, or the newest snapshot if the log has no change.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from dbaccessor.dqlite.raft import disk_log, file_format, snapshot_file
from dbaccessor.dqlite.raft.file_format import Listing

_VOTER: Final = 1


def names(directory: Path) -> tuple[str, ...]:
    """Return the raft names of all members, whatever their role, or () if they are unknown. Raises OSError."""
    return tuple(_roles(directory))


def voters(directory: Path) -> tuple[str, ...]:
    """Return the raft names of the voters, or () if they are unknown. Raises OSError."""
    return tuple(name for name, role in _roles(directory).items() if role == _VOTER)


def voters_in(members: bytes) -> frozenset[str]:
    """Return the raft names of the voters in a membership change entry, or in a snapshot's metadata."""
    return frozenset(name for name, role in _decode(members).items() if role == _VOTER)


def _roles(directory: Path) -> dict[str, int]:
    last = disk_log.last_entry_on_disk(directory)
    listing = Listing.of(directory)
    if last is None:
        return {}
    # Read the segments only if the log has entries after the snapshot. Otherwise the snapshot may have come from a
    # leader, and the segments may list outdated members.
    if last.index > listing.snapshot[1]:
        for segment in reversed([*(name for *_, name in listing.closed), *(name for _, name in listing.opened)]):
            if change := _newest_change(directory / segment):
                return _decode(change)
    for *_, name in listing.snapshots:
        meta = directory / (name + file_format.META_SUFFIX)
        if not snapshot_file.meta_damage(meta):
            return _decode(meta.read_bytes()[file_format.SNAPSHOT_HEAD.size :])
    return {}


def _newest_change(path: Path) -> bytes:
    """Return the last membership change in a segment, or b"" if it has none."""
    newest = b""
    with path.open("rb", buffering=0) as file:
        fd = file.fileno()
        for batch in file_format.batches(fd):
            for _, kind, size, offset in batch.entries:
                if kind == file_format.CHANGE and batch.is_whole(fd):
                    newest = os.pread(fd, size, offset)
    return newest


def _decode(members: bytes) -> dict[str, int]:
    """Return each member's role by name. Raft encodes a version, a count, then each member's id, name and role."""
    if members[:1] != file_format.MEMBERS_VERSION:
        return {}
    (count,) = file_format.WORD.unpack_from(members, 1)
    roles = {}
    offset = 1 + file_format.WORD.size
    for _ in range(count):
        begin = offset + file_format.WORD.size
        end = members.index(b"\0", begin)
        roles[members[begin:end].decode()] = members[end + 1]
        offset = end + 2  # Skip the name's final NUL and the role byte.
    return roles
