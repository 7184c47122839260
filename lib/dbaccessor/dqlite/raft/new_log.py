"""Writes the log of a new cluster, whose only member is a voter (docs/contribute/decisions.md)."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from dbaccessor.dqlite.raft import file_format, snapshot_file
from dbaccessor.dqlite.raft.file_format import WORD
from dbaccessor.support import files

_TERM: Final = 1
_INDEX: Final = 1
_VOTER: Final = 1  # The voter role in raft's files. The wire protocol uses a different number (`wire.Role`).


def write(directory: Path, dqlite_id: int, name: str, databases: Mapping[str, Path] | None = None) -> None:
    """Write the log of a new cluster, with this node as its only member, into an empty directory. Raises OSError.

    The files are synced to disk. With `databases` (SQLite files by name), the log begins with a snapshot of them, which
    every joining member receives.
    """
    members = file_format.MEMBERS_VERSION + WORD.pack(1) + WORD.pack(dqlite_id) + name.encode() + bytes([0, _VOTER])
    members = members.ljust(file_format.padded(len(members)), b"\0")
    if databases:
        snapshot = directory / f"snapshot-{_TERM}-{_INDEX}-1"
        snapshot_file.write(snapshot, databases)
        description = WORD.pack(_INDEX) + WORD.pack(len(members)) + members
        meta = file_format.BEGINNING + WORD.pack(file_format.checksum([description])) + description
        files.replace(snapshot.with_name(snapshot.name + file_format.META_SUFFIX), meta)
    else:
        head = WORD.pack(1) + file_format.ENTRY.pack(_TERM, file_format.CHANGE, len(members))
        sums = file_format.CHECKSUMS.pack(file_format.checksum([head]), file_format.checksum([members]))
        files.replace(directory / f"{_INDEX:016d}-{_INDEX:016d}", file_format.BEGINNING + sums + head + members)
    version = 1
    vote = 0
    files.replace(directory / "metadata1", file_format.METADATA.pack(file_format.FORMAT, version, _TERM, vote))
