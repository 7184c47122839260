"""The names and binary formats of raft's files in a data directory (docs/reference/files.md).

The log consists of segments. A segment has a format word, then batches of entries. An open segment ends with zeros. The
name of a closed segment has the indexes of its first and last entry. `snapshot-T-I-MS` has the state up to entry I,
which is of term T. It is valid only with its `.meta` file.
"""

from __future__ import annotations

import os
import re
import struct
import zlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

METADATA_NAMES: Final = frozenset({"metadata1", "metadata2"})
META_SUFFIX: Final = ".meta"
_CLOSED: Final = re.compile(r"(\d{16,20})-(\d{16,20})")
_OPEN: Final = re.compile(r"open-(\d{1,20})")
_SNAPSHOT: Final = re.compile(r"snapshot-(\d{1,20})-(\d{1,20})-(\d{1,20})")

WORD: Final = struct.Struct("<Q")
FORMAT: Final = 1  # The first word of every file.
BEGINNING: Final = WORD.pack(FORMAT)
# A first word between FORMAT and this number means a later format. A larger one means damage.
_MAX_FORMAT: Final = 255

CHECKSUMS: Final = struct.Struct("<II")
_BATCH: Final = struct.Struct("<IIQ")  # The checksums of the header and of the data, and the number of entries.
ENTRY: Final = struct.Struct("<QB3xI")  # Term, kind and size.
# An entry that changes the members is of the kind CHANGE, and its content begins with MEMBERS_VERSION.
CHANGE: Final = 3
MEMBERS_VERSION: Final = b"\1"
# The beginning of a `.meta` file: format, checksum, index of the entry that set the members, length of their list.
SNAPSHOT_HEAD: Final = struct.Struct("<4Q")
METADATA: Final = struct.Struct("<4Q")  # Format, version, term, vote.
# A batch that claims more entries than this is damaged: real ones have far fewer. There is no such limit for the size
# of an entry or a segment, because a segment can grow beyond the 8 MiB that the library allocates in advance.
_MAX_ENTRIES: Final = 1 << 21

_PART_BYTES = 1 << 20
_CHECKSUM_PART_BYTES: Final = 1 << 16


class UnknownFormat(OSError):
    """A newer library has written this file in a format that this version cannot read. The message names the file."""


def is_raft_file(name: str) -> bool:
    """Return whether raft writes files with this name. False for our `identity` file and the library's lock file."""
    stem = name.removesuffix(META_SUFFIX)
    return name in METADATA_NAMES or any(p.fullmatch(stem) for p in (_CLOSED, _OPEN, _SNAPSHOT))


def names(directory: Path) -> list[str]:
    """Return the names in `directory`, none if it does not exist."""
    try:
        return [entry.name for entry in directory.iterdir()]
    except (FileNotFoundError, NotADirectoryError):
        return []


@dataclass(frozen=True)
class Listing:
    """The files of a log: the snapshots, newest first, and the closed and open segments, oldest first."""

    snapshots: tuple[tuple[int, int, int, str], ...]  # Term, index, time in ms, name.
    closed: tuple[tuple[int, int, str], ...]  # First index, last index, name.
    opened: tuple[tuple[int, str], ...]  # Number, name.

    @property
    def snapshot(self) -> tuple[int, int, int, str]:
        """Return the newest snapshot, with index 0 and no name if there is none."""
        return self.snapshots[0] if self.snapshots else (0, 0, 0, "")

    @staticmethod
    def of(directory: Path) -> Listing:
        file_names = set(names(directory))
        snapshots = (m for n in file_names if (m := _SNAPSHOT.fullmatch(n)) and n + META_SUFFIX in file_names)
        return Listing(
            tuple(sorted(((int(m[1]), int(m[2]), int(m[3]), m[0]) for m in snapshots), reverse=True)),
            tuple(sorted((int(m[1]), int(m[2]), n) for n in file_names if (m := _CLOSED.fullmatch(n)))),
            tuple(sorted((int(m[1]), n) for n in file_names if (m := _OPEN.fullmatch(n)))),
        )


def unfinished_snapshot(directory: Path) -> int:
    """Return the index of the snapshot that is being written, 0 for none. The library writes the `.meta` file first."""
    file_names = set(names(directory))
    stems = (name.removesuffix(META_SUFFIX) for name in file_names)
    return max((int(m[2]) for stem in stems if stem not in file_names and (m := _SNAPSHOT.fullmatch(stem))), default=0)


def is_known(path: Path, word: int) -> bool:
    """Check `word`, the first word of a file. Return True if it is FORMAT, and False if the file is damaged.

    Raises UnknownFormat if the word is the number of a later format.
    """
    if FORMAT < word <= _MAX_FORMAT:
        raise UnknownFormat(
            f"{path} has format {word}, but this version only supports format {FORMAT}: refresh this unit or upgrade"
            " this program"
        )
    return word == FORMAT


def metadata(directory: Path) -> dict[str, tuple[int, int] | None]:
    """Return the version and the term of metadata1 and metadata2, by file name. A damaged file gets None.

    A file that is too short comes from an interrupted write. Leave it out, as the library does. Raises OSError.
    """
    records: dict[str, tuple[int, int] | None] = {}
    for path in (directory / name for name in sorted(METADATA_NAMES)):
        try:
            content = path.read_bytes()
        except FileNotFoundError:
            continue
        is_valid = is_known(path, int.from_bytes(content[: WORD.size], "little"))
        if len(content) >= METADATA.size:
            is_intact = is_valid and len(content) == METADATA.size
            records[path.name] = METADATA.unpack(content)[1:3] if is_intact else None
    return records


class Batch(NamedTuple):
    """A batch with an intact header. `entries` has the term, the kind, the size and the offset of each entry's data."""

    entries: tuple[tuple[int, int, int, int], ...]
    data: int
    end: int
    data_sum: int

    def is_whole(self, fd: int) -> bool:
        """Return whether the data matches its checksum. Reads in parts, because an entry may have any size."""
        return checksum(parts(fd, self.data, self.end)) == self.data_sum


def batches(fd: int) -> Iterator[Batch]:
    """Yield the batches of a segment until a header is damaged, or the file ends before a batch does."""
    batch = _read_batch(fd, WORD.size)
    while batch is not None and batch.end <= os.fstat(fd).st_size:
        yield batch
        batch = _read_batch(fd, batch.end)


def may_have_change(fd: int) -> bool:
    """Return False if a segment has no membership change. It verifies no checksum, so it is faster than `batches`."""
    offset = WORD.size
    while len(head := os.pread(fd, _BATCH.size + ENTRY.size, offset)) == _BATCH.size + ENTRY.size:
        count = _BATCH.unpack_from(head)[2]
        if not 0 < count <= _MAX_ENTRIES:
            break
        headers = head[_BATCH.size :] if count == 1 else os.pread(fd, count * ENTRY.size, offset + _BATCH.size)
        if len(headers) < count * ENTRY.size:
            break
        offset += _BATCH.size + len(headers)
        for _, kind, size in ENTRY.iter_unpack(headers):
            if kind == CHANGE:
                return True
            offset += padded(size)
    return False


def parse_batch(read: Callable[[int, int], bytes | memoryview], offset: int) -> Batch | None:
    """Return the batch at `offset`, None if its header is damaged. The file may end before the batch's data does.

    `read(offset, size)` returns that part of the segment, or fewer bytes if the file ends before it.
    """
    beginning = read(offset, _BATCH.size)
    if len(beginning) < _BATCH.size:
        return None
    header_sum, data_sum, count = _BATCH.unpack(beginning)
    if not 0 < count <= _MAX_ENTRIES:
        return None
    header_at = offset + CHECKSUMS.size
    header_bytes = WORD.size + count * ENTRY.size
    header = read(header_at, header_bytes)
    if len(header) < header_bytes or buffer_checksum(header) != header_sum:
        return None
    entries: list[tuple[int, int, int, int]] = []
    data_at = header_at + header_bytes
    end = data_at
    for term, kind, size in ENTRY.iter_unpack(header[WORD.size :]):
        entries.append((term, kind, size, end))
        end += padded(size)
    return Batch(tuple(entries), data_at, end, data_sum)


def _read_batch(fd: int, offset: int) -> Batch | None:
    return parse_batch(lambda at, size: os.pread(fd, size, at), offset)


def is_cut_off(fd: int, offset: int) -> bool:
    """Return whether the file ends within the batch at `offset`. libdqlite then refuses the whole segment."""
    size = os.fstat(fd).st_size
    header_end = offset + _BATCH.size
    if (batch := _read_batch(fd, offset)) is not None:
        return batch.end > size
    count = read_word(fd, header_end - WORD.size)
    entry_count = count if count <= _MAX_ENTRIES else 0  # A larger count means a damaged header, not a cut-off file.
    return offset < size < header_end + entry_count * ENTRY.size


def padded(size: int) -> int:
    return (size + 7) // 8 * 8


def read_word(fd: int, offset: int) -> int:
    """Return the word at `offset`, 0 if the file ends before it."""
    data = os.pread(fd, WORD.size, offset)
    return int(WORD.unpack(data)[0]) if len(data) == WORD.size else 0


def bytes_from(fd: int, offset: int) -> int:
    """Return the length of the data from `offset` to the end of the file, not counting leading and trailing zeros."""
    begin: int | None = None
    end = 0
    for part in parts(fd, offset, os.fstat(fd).st_size):
        if part.strip(b"\0"):
            begin = offset + len(part) - len(part.lstrip(b"\0")) if begin is None else begin
            end = offset + len(part.rstrip(b"\0"))
        offset += len(part)
    return 0 if begin is None else end - begin


def parts(fd: int, offset: int, end: int) -> Iterator[bytes]:
    """Yield the bytes from `offset` to `end` or the end of the file."""
    while offset < end and (part := os.pread(fd, min(_PART_BYTES, end - offset), offset)):
        yield part
        offset += len(part)


_REVERSED = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))


def checksum(parts: Iterable[bytes]) -> int:
    """Return raft's checksum: CRC-32 with the usual polynomial, highest bit first, starting at 0 and not inverted."""
    # zlib computes the CRC lowest bit first. Reversing the bits of every byte and of the result makes up for that.
    register = 0xFFFFFFFF
    for part in parts:
        register = zlib.crc32(part.translate(_REVERSED), register)
    return int.from_bytes((register ^ 0xFFFFFFFF).to_bytes(4, "little").translate(_REVERSED), "big")


def buffer_checksum(data: bytes | memoryview) -> int:
    """Return the checksum of a buffer. Large buffers are processed in chunks, so that other threads can get the GIL."""
    if len(data) <= _CHECKSUM_PART_BYTES:
        return checksum([bytes(data)])
    return checksum(bytes(data[at : at + _CHECKSUM_PART_BYTES]) for at in range(0, len(data), _CHECKSUM_PART_BYTES))
