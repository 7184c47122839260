"""Writes Raft log files in libdqlite's format, with dummy entries, and corrupts such files."""

from __future__ import annotations

import os
import struct
from pathlib import Path

from dbaccessor.dqlite.raft import file_format

FORMAT = struct.pack("<Q", 1)


def batch(*terms: int, size: int = 24, kind: int = 1) -> bytes:
    """Return a batch with one entry of `size` bytes for each of these terms."""
    head = struct.pack("<Q", len(terms)) + b"".join(struct.pack("<QB3xI", term, kind, size) for term in terms)
    data = b"\x07" * (size * len(terms))
    return struct.pack("<II", file_format.checksum([head]), file_format.checksum([data])) + head + data


def closed(directory: Path, first: int, *terms: int, last: int | None = None) -> Path:
    path = directory / f"{first:016d}-{last or first + len(terms) - 1:016d}"
    path.write_bytes(FORMAT + b"".join(batch(t) for t in terms))
    return path


def opened(directory: Path, counter: int, *terms: int, tail: bytes = bytes(512)) -> Path:
    path = directory / f"open-{counter}"
    first = 1 if any(directory.iterdir()) else file_format.CHANGE  # A log starts with a configuration entry.
    batches = [batch(t, kind=1 if i else first) for i, t in enumerate(terms)]
    path.write_bytes((FORMAT + b"".join(batches) if terms or tail.strip(b"\0") else b"") + tail)
    return path


def members(*names: str) -> bytes:
    """Return the Raft configuration for these members, with the last one as a spare."""
    roles = [1] * (len(names) - 1) + [2]
    each = [struct.pack("<Q", 7) + name.encode() + bytes([0, role]) for name, role in zip(names, roles, strict=True)]
    encoded = b"\1" + struct.pack("<Q", len(names)) + b"".join(each)
    return encoded + bytes(-len(encoded) % 8)


def change(*names: str) -> bytes:
    """Return a batch with a barrier and a configuration entry for these members."""
    data = members(*names)
    head = struct.pack("<QQB3xIQB3xI", 2, 1, 2, 5, 1, 3, len(data))
    return (
        struct.pack("<II", file_format.checksum([head]), file_format.checksum([bytes(8), data]))
        + head
        + bytes(8)
        + data
    )


def snapshot(directory: Path, term: int, index: int, content: bytes = b"members!") -> None:
    (directory / f"snapshot-{term}-{index}-77").write_bytes(b"state")
    rest = struct.pack("<QQ", 1, len(content)) + content
    meta = struct.pack("<QQ", 1, file_format.checksum([rest])) + rest
    (directory / f"snapshot-{term}-{index}-77.meta").write_bytes(meta)


def flip(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


def emptied(path: Path) -> None:
    os.truncate(path, 0)


def halved(path: Path) -> None:
    os.truncate(path, path.stat().st_size // 2)


def zeroed(path: Path) -> None:
    with path.open("r+b") as file:
        file.seek(path.stat().st_size // 2)
        file.write(bytes(512))


def deleted(path: Path) -> None:
    path.unlink()


DAMAGES = (emptied, halved, zeroed, deleted)
