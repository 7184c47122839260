"""Reads the entries of a node's log as parts and whole transactions, without the code that assembles them."""

from __future__ import annotations

import contextlib
import struct
from pathlib import Path
from typing import NamedTuple

from dbaccessor.dqlite.raft import file_format
from dbaccessor.dqlite.raft.file_format import Listing

_COMMAND = 1


class Frames(NamedTuple):
    """An entry with pages. `part` is 0 for a whole transaction. Its batch ends at the offset `end` of `segment`."""

    database: str
    part: int
    is_commit: bool
    segment: Path
    end: int


def in_log(directory: Path) -> list[Frames]:
    """Return the entries with pages. A running node may rename a segment meanwhile, whose entries are then missing."""
    listing = Listing.of(directory)
    entries = []
    for *_, name in (*listing.closed, *listing.opened):
        with contextlib.suppress(FileNotFoundError), (directory / name).open("rb", buffering=0) as file:
            for batch in file_format.batches(file.fileno()):
                for _, kind, size, offset in batch.entries:
                    if kind == _COMMAND:
                        file.seek(offset + 8)
                        head = file.read(min(size, 256))
                        database = head[: head.index(0)]
                        part, is_commit = struct.unpack_from("<I?", head, file_format.padded(len(database) + 1) + 8)
                        entries.append(Frames(database.decode(), part, is_commit, directory / name, batch.end))
    return entries


def count_pending(directory: Path, database: str = "main") -> int:
    """Return how many parts the log has of this database's last transaction, or 0 if that has committed."""
    own = [frames for frames in in_log(directory) if frames.database == database]
    return own[-1].part if own and not own[-1].is_commit else 0


def entry(database: str, pages: dict[int, bytes], *, split_id: int = 0, part: int = 0, is_commit: bool = True) -> bytes:
    """Return the content of an entry, as libdqlite encodes it."""
    name = database.encode().ljust(file_format.padded(len(database) + 1), b"\0")
    head = struct.pack(f"<QI?3xIH2x{len(pages)}Q", split_id, part, is_commit, len(pages), 4096, *pages)
    return struct.pack("<BB6x", 1, 2) + name + head + b"".join(pages.values())
