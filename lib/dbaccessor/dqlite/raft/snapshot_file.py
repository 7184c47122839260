"""Writes and checks the two files of a snapshot: its description (`.meta`), and the state, which is one LZ4 frame."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.dqlite.raft import file_format
from dbaccessor.sql import values
from dbaccessor.support import files

_MAGIC: Final = b"\x04\x22\x4d\x18"
_SIZE: Final = struct.Struct("<I")
# Flags in the fifth byte of an LZ4 frame. Each indicates an optional field.
_BLOCK_SUMS = 0x10
_CONTENT_SIZE = 0x08
_CONTENT_SUM = 0x04
_DICTIONARY = 0x01
# The highest bit of a block's size means that the block is not compressed.
_SIZE_BITS: Final = 0x7FFFFFFF
_PART_BYTES: Final = 1 << 20
_LZ4F_VERSION: Final = 100
_PAGES_AND_MODE: Final = b"\x10\x00\x02\x02"  # In the header of a SQLite file: pages of 4 KiB, and WAL mode.
_STATE_FORMAT: Final = 1  # The decompressed state begins with this number.


def write(path: Path, databases: Mapping[str, Path]) -> None:
    """Write a snapshot's state file, durably. `databases` maps each name to its SQLite file.

    Raises Refused unless each file has pages of 4 KiB and WAL mode: the library would abort on any other file.
    """
    sizes = {name: file.stat().st_size for name, file in databases.items()}
    heads = {
        n: values.encode_text(n) + file_format.WORD.pack(size) + file_format.WORD.pack(0) for n, size in sizes.items()
    }
    begin = file_format.WORD.pack(_STATE_FORMAT) + file_format.WORD.pack(len(databases))
    total = len(begin) + sum(map(len, heads.values())) + sum(sizes.values())

    def parts() -> Iterator[bytes]:
        yield begin
        for name, file in databases.items():
            yield heads[name]
            with file.open("rb") as source:
                if source.peek(20)[16:20] != _PAGES_AND_MODE:
                    raise errors.Refused(f"database {name} must use WAL mode and 4 KiB pages")
                while part := source.read(_PART_BYTES):
                    yield part

    with files.replacing(path) as out:
        out.writelines(_compressed(parts(), total))


def _compressed(parts: Iterator[bytes], total: int) -> Iterator[bytes]:
    """Yield an LZ4 frame like libdqlite's own. Its checksum is the only way to detect a corrupted value."""
    from dbaccessor.dqlite import native

    library = native.load()
    ffi = library.ffi
    c = library.c
    preferences = ffi.new("LZ4F_preferences *", {"checksum": 1, "content_size": total})
    out = ffi.new("char[]", c.LZ4F_compressBound(_PART_BYTES, preferences))
    context = ffi.new("LZ4F_cctx **")

    def check_output(size: int) -> bytes:
        if c.LZ4F_isError(size):
            raise OSError("cannot compress the snapshot")
        return bytes(ffi.buffer(out, size))

    check_output(c.LZ4F_createCompressionContext(context, _LZ4F_VERSION))
    try:
        yield check_output(c.LZ4F_compressBegin(context[0], out, len(out), preferences))
        for part in parts:
            yield check_output(c.LZ4F_compressUpdate(context[0], out, len(out), part, len(part), ffi.NULL))
        yield check_output(c.LZ4F_compressEnd(context[0], out, len(out), ffi.NULL))
    finally:
        c.LZ4F_freeCompressionContext(context[0])


def damage(directory: Path, name: str) -> str | None:
    """Return what is wrong with the snapshot `name`, or None. Reads the whole file. Raises UnknownFormat."""
    if problem := meta_damage(directory / (name + file_format.META_SUFFIX)):
        return problem
    if (directory / name).stat().st_size == 0:
        return f"{name} is empty"
    try:
        for _ in decompressed(directory / name):
            pass
    except ValueError as error:
        return str(error)
    return None


def meta_damage(path: Path) -> str | None:
    """Return what is wrong with a snapshot's `.meta` file, or None. Raises UnknownFormat."""
    data = path.read_bytes()
    size = file_format.WORD.size
    if len(data) < file_format.SNAPSHOT_HEAD.size or not file_format.is_known(
        path, file_format.WORD.unpack_from(data)[0]
    ):
        return f"{path.name} does not have a valid snapshot metadata header"
    # The format and the checksum come first. The checksum covers everything after them.
    if file_format.checksum([data[2 * size :]]) != file_format.WORD.unpack_from(data, size)[0]:
        return f"{path.name} is damaged: its checksum does not match"
    return None


def is_cut_off(path: Path) -> bool:
    """Return whether a compressed snapshot file is truncated. libdqlite would read such a file forever."""
    with path.open("rb", buffering=0) as file:
        fd, size = file.fileno(), path.stat().st_size
        head = os.pread(fd, 5, 0)
        if head[:4] != _MAGIC:
            return False  # Not compressed: a libdqlite without LZ4 wrote this snapshot.
        if len(head) < 5:
            return True
        flags = head[4]
        offset = 7 + (8 if flags & _CONTENT_SIZE else 0) + (4 if flags & _DICTIONARY else 0)
        while len(word := os.pread(fd, _SIZE.size, offset)) == _SIZE.size:
            offset += _SIZE.size
            block = _SIZE.unpack(word)[0] & _SIZE_BITS
            if not block:
                return offset + (4 if flags & _CONTENT_SUM else 0) > size
            offset += block + (4 if flags & _BLOCK_SUMS else 0)
        return True


def state_bytes(path: Path) -> int:
    """Return a snapshot's size after decompression, which is the size that libdqlite sends. Raises OSError."""
    with path.open("rb", buffering=0) as file:
        head = file.read(6 + file_format.WORD.size)
    if head[:4] == _MAGIC and len(head) == 6 + file_format.WORD.size and head[4] & _CONTENT_SIZE:
        return int(file_format.WORD.unpack_from(head, 6)[0])
    return path.stat().st_size


def decompressed(path: Path) -> Iterator[bytes]:
    """Yield a snapshot's decompressed content in parts. Raises OSError, or ValueError if the file is damaged."""
    from dbaccessor.dqlite import native  # Only reading a whole snapshot needs the C library.

    library = native.load()
    ffi = library.ffi
    c = library.c
    with path.open("rb", buffering=0) as file:
        part = file.read(_PART_BYTES)
        if part[:4] != _MAGIC:
            yield part
            yield from iter(lambda: file.read(_PART_BYTES), b"")
            return
        context = ffi.new("LZ4F_dctx **")
        if c.LZ4F_isError(c.LZ4F_createDecompressionContext(context, _LZ4F_VERSION)):
            raise MemoryError("not enough memory to decompress the snapshot")
        try:
            out = ffi.new("char[]", _PART_BYTES)
            out_size, in_size = ffi.new("size_t *"), ffi.new("size_t *")
            while part:
                out_size[0], in_size[0] = _PART_BYTES, len(part)
                remaining = c.LZ4F_decompress(context[0], out, out_size, ffi.from_buffer(part), in_size, ffi.NULL)
                if c.LZ4F_isError(remaining):
                    raise ValueError(f"{path.name} is damaged: it cannot be decompressed")
                yield bytes(ffi.buffer(out, out_size[0]))
                if remaining == 0:
                    return
                part = part[in_size[0] :] or file.read(_PART_BYTES)
            raise ValueError(f"{path.name} is truncated")
        finally:
            c.LZ4F_freeDecompressionContext(context[0])
