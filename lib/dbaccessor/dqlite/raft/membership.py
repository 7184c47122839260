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

_VOTER: Final = "voter"
_ROLES: Final = {0: "stand-by", 1: _VOTER, 2: "spare"}


def voters(directory: Path) -> tuple[str, ...]:
    """Return the raft names of the voters, or () if they are unknown. Raises OSError."""
    return tuple(name for name, role in roles(directory).items() if role == _VOTER)


def voters_in(members: bytes) -> frozenset[str]:
    """Return the raft names of the voters in a membership change entry, or in a snapshot's metadata."""
    return frozenset(name for name, role in _decode(members).items() if role == _VOTER)


def roles(directory: Path) -> dict[str, str]:
    """Return each member's role by raft name, or {} if the members are unknown. Raises OSError."""
    listing = Listing.of(directory)
    snapshot_index, snapshot_members = _newest_snapshot(directory, listing)
    closed = [name for _, last_index, name in listing.closed if last_index > snapshot_index]
    for segment in reversed([*closed, *(name for _, name in listing.opened)]):
        if change := _newest_change(directory / segment):
            if (last := disk_log.last_entry_on_disk(directory)) is None:
                return {}
            # If the log ends with the snapshot, that may have come from a leader, and the segments may be outdated.
            return _decode(change if last.index > snapshot_index else snapshot_members)
    return _decode(snapshot_members)


def _newest_snapshot(directory: Path, listing: Listing) -> tuple[int, bytes]:
    """Return the index and the members of the newest snapshot with intact metadata, or (0, b"")."""
    for _, index, _, name in listing.snapshots:
        meta = directory / (name + file_format.META_SUFFIX)
        if not snapshot_file.meta_damage(meta):
            return index, meta.read_bytes()[file_format.SNAPSHOT_HEAD.size :]
    return 0, b""


def _newest_change(path: Path) -> bytes:
    """Return the last membership change in a segment, or b"" if it has none."""
    newest = b""
    with path.open("rb", buffering=0) as file:
        fd = file.fileno()
        for batch in file_format.batches(fd) if file_format.may_have_change(fd) else ():
            for _, kind, size, offset in batch.entries:
                if kind == file_format.CHANGE and batch.is_whole(fd):
                    newest = os.pread(fd, size, offset)
    return newest


def _decode(members: bytes) -> dict[str, str]:
    """Return each member's role by name. Raft encodes a version, a count, then each member's id, name and role."""
    if members[:1] != file_format.MEMBERS_VERSION:
        return {}
    (count,) = file_format.WORD.unpack_from(members, 1)
    role_by_name = {}
    offset = 1 + file_format.WORD.size
    for _ in range(count):
        begin = offset + file_format.WORD.size
        end = members.index(b"\0", begin)
        role_by_name[members[begin:end].decode()] = _ROLES.get(members[end + 1], "spare")
        offset = end + 2  # Skip the name's final NUL and the role byte.
    return role_by_name
