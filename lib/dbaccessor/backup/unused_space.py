"""Overwrites the unused space of a SQLite file with zeros, because it may still contain deleted rows.

Unlike VACUUM, this moves no row and does not read the schema, so it is fast and needs none of a database's functions or
collations. It skips only the gaps of one to three bytes between cells, because finding those would mean decoding every
row. For the layout, see https://www.sqlite.org/file_format.html.
"""

from __future__ import annotations

import io
import struct
from array import array
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dbaccessor.backup import sqlite_header
from dbaccessor.backup.archive import PAGE_BYTES, BadArchive

_CHUNK_PAGES: Final = 1024  # Large, because each read and write may wait for the program's other threads to run.
# The page size, the reserved bytes in each page, the first trunk page of the free list, and the largest root page.
_FILE_HEADER: Final = struct.Struct(">16xH2xB11xI16xI44x")
_PAGE_HEADER: Final = struct.Struct(">BHHH")  # The type, the first free block, the cell count and the first cell.
_FREE_BLOCK: Final = struct.Struct(">HH")  # The next block and this block's size.
_TRUNK: Final = struct.Struct(">II")  # The next trunk page and the number of leaf pages.
_PAGE_NUMBER: Final = struct.Struct(">I")
_INDEX_INTERIOR: Final = 2
_TABLE_INTERIOR: Final = 5
_TABLE_LEAF: Final = 13
_HEADER_BYTES_BY_TYPE: Final = {_INDEX_INTERIOR: 12, _TABLE_INTERIOR: 12, 10: 8, _TABLE_LEAF: 8}
_LOCK_PAGE: Final = (1 << 30) // PAGE_BYTES + 1
# The kinds of page, by the work that remains. _WITH_PAYLOAD is a b-tree page whose cells may have overflow pages.
_UNKNOWN, _WITH_PAYLOAD, _OVERFLOW, _PARTIAL, _DONE = range(5)
_ZEROS: Final = bytes(PAGE_BYTES)


def erase(name: str, path: Path) -> None:
    """Erase the unused space in the file of database `name`, which must not be open. Raises BadArchive or OSError."""
    if not (size := path.stat().st_size):
        return
    with path.open("r+b") as file:
        try:
            _Eraser(file, size).run()
        except (ValueError, IndexError, struct.error) as error:
            raise BadArchive(f"the database {name} is damaged: {error}") from error


class _Eraser:
    """Works through a file in page order instead of following its b-trees. Needs nine bytes of memory per page."""

    def __init__(self, file: io.BufferedRandom, size: int) -> None:
        header = file.read(_FILE_HEADER.size)
        page_bytes, reserved_bytes, self._first_trunk, self._largest_root = _FILE_HEADER.unpack(header)
        self._file = file
        self._pages = sqlite_header.count_pages(header, size)
        self._usable_bytes: int = PAGE_BYTES - reserved_bytes
        if page_bytes != PAGE_BYTES or self._pages * PAGE_BYTES > size:
            raise ValueError(f"it does not have {self._pages} pages of {PAGE_BYTES} bytes")
        self._chunk = bytearray(min(_CHUNK_PAGES, self._pages) * PAGE_BYTES)
        self._is_chunk_changed = False
        # The remaining attributes are indexed by page number.
        self._kinds = bytearray([_UNKNOWN]) * (self._pages + 1)
        self._kept_bytes = array("H", [0]) * (self._pages + 1)  # For a _PARTIAL page, the bytes in use at its start.
        self._next_page = array("I", [0]) * (self._pages + 1)  # For an _OVERFLOW page, its successor in the chain.
        self._last_bytes = array("H", [0]) * (self._pages + 1)  # For a chain's first page, the bytes in its last one.

    def run(self) -> None:
        self._file.truncate(self._pages * PAGE_BYTES)
        self._note_free_pages()
        self._note_special_pages()
        self._visit(_UNKNOWN, self._classify_and_erase_gaps)
        if _OVERFLOW in self._kinds:
            self._visit(_WITH_PAYLOAD, self._note_chain_starts)
            self._note_chain_ends()
        self._visit(_PARTIAL, self._erase_end)

    def _visit(self, kind: int, action: Callable[[int, int], None]) -> None:
        """Call `action` with the number of each page of this kind and its offset in `_chunk`, and save any changes."""
        first = self._kinds.find(kind, 1)
        while first > 0:
            self._file.seek((first - 1) * PAGE_BYTES)
            size = self._file.readinto(self._chunk)
            end = first + size // PAGE_BYTES
            self._is_chunk_changed = False
            for number in range(first, end):
                if self._kinds[number] == kind:
                    action(number, (number - first) * PAGE_BYTES)
            if self._is_chunk_changed:
                self._file.seek((first - 1) * PAGE_BYTES)
                self._file.write(memoryview(self._chunk)[:size])
            first = self._kinds.find(kind, end)

    def _zero(self, page: int, start: int, end: int) -> None:
        if not start <= end <= self._usable_bytes:
            raise ValueError("a page's free space is out of bounds")
        if not self._chunk.startswith(zeros := _ZEROS[start:end], page + start):
            self._chunk[page + start : page + end] = zeros
            self._is_chunk_changed = True

    def _keep(self, number: int, size: int, expected_kind: int = _UNKNOWN) -> None:
        """Note that only the first `size` bytes of a page are in use."""
        if not 1 < number <= self._pages or self._kinds[number] != expected_kind:
            raise ValueError(f"page {number} does not exist or is used twice")
        self._kinds[number] = _PARTIAL if size < self._usable_bytes else _DONE
        self._kept_bytes[number] = size

    def _note_free_pages(self) -> None:
        number = self._first_trunk
        while number:
            self._file.seek((number - 1) * PAGE_BYTES)
            trunk = self._file.read(self._usable_bytes)
            following, count = _TRUNK.unpack_from(trunk)
            for leaf in struct.unpack_from(f">{count}I", trunk, _TRUNK.size):
                self._keep(leaf, 0)
            self._keep(number, _TRUNK.size + count * _PAGE_NUMBER.size)
            number = following

    def _note_special_pages(self) -> None:
        """Note the page that SQLite never uses, and the pointer maps of auto_vacuum, which resemble b-tree pages."""
        if self._pages >= _LOCK_PAGE:
            self._keep(_LOCK_PAGE, 0)
        if self._largest_root:
            for number in range(2, self._pages + 1, self._usable_bytes // 5 + 1):
                self._keep(number + 1 if number == _LOCK_PAGE else number, self._usable_bytes)

    def _classify_and_erase_gaps(self, number: int, page: int) -> None:
        start = _FILE_HEADER.size if number == 1 else 0
        page_type, block, count, end = _PAGE_HEADER.unpack_from(self._chunk, page + start)
        # An overflow page begins with a page number, whose first byte is not a page type in a file below 128 GiB.
        if page_type not in _HEADER_BYTES_BY_TYPE:
            self._kinds[number] = _OVERFLOW
            (self._next_page[number],) = _PAGE_NUMBER.unpack_from(self._chunk, page)
            return
        self._kinds[number] = _DONE if page_type == _TABLE_INTERIOR else _WITH_PAYLOAD
        self._zero(page, start + _HEADER_BYTES_BY_TYPE[page_type] + 2 * count, end)
        while block:
            if block < end:
                raise ValueError(f"the free blocks of page {number} overlap")
            following, size = _FREE_BLOCK.unpack_from(self._chunk, page + block)
            end = block + size
            self._zero(page, block + _FREE_BLOCK.size, end)
            block = following

    def _note_chain_starts(self, number: int, page: int) -> None:
        """Note the first overflow page of each cell whose last overflow page is only partly used."""
        start = page + (_FILE_HEADER.size if number == 1 else 0)
        page_type, _, count, _ = _PAGE_HEADER.unpack_from(self._chunk, start)
        cells = struct.unpack_from(f">{count}H", self._chunk, start + _HEADER_BYTES_BY_TYPE[page_type])
        usable = self._usable_bytes
        # Skip the child pointer of an interior cell, so that each offset in `cells` is that of the cell's size.
        data = self._chunk[page + (_PAGE_NUMBER.size if page_type == _INDEX_INTERIOR else 0) : page + usable]
        max_local = usable - 35 if page_type == _TABLE_LEAF else (usable - 12) * 64 // 255 - 23
        large = 0x80 | max_local >> 7  # Two bytes of the varint rule out most cells, which is faster than decoding it.
        for cell in [c for c in cells if data[c] > 0x7F and (data[c] >= large or data[c + 1] > 0x7F)]:
            size, offset = _read_varint(data, cell)
            min_local = (usable - 12) * 32 // 255 - 23
            last_bytes = (size - min_local) % (usable - _PAGE_NUMBER.size)
            # If the remainder fits in the cell, SQLite stores it there and fills every overflow page.
            if size > max_local and min_local + last_bytes > max_local:
                if page_type == _TABLE_LEAF:
                    _, offset = _read_varint(data, offset)
                (first,) = _PAGE_NUMBER.unpack_from(data, offset + min_local)
                if self._last_bytes[first]:
                    raise ValueError(f"page {first} is used twice")
                self._last_bytes[first] = _PAGE_NUMBER.size + last_bytes

    def _note_chain_ends(self) -> None:
        for number, last_bytes in enumerate(self._last_bytes):
            if last_bytes:
                while following := self._next_page[number]:
                    self._keep(number, self._usable_bytes, _OVERFLOW)  # This also detects a loop.
                    number = following
                self._keep(number, last_bytes, _OVERFLOW)

    def _erase_end(self, number: int, page: int) -> None:
        self._zero(page, self._kept_bytes[number], self._usable_bytes)


def _read_varint(data: bytearray, offset: int) -> tuple[int, int]:
    """Return the value of a SQLite varint, and the offset that follows it."""
    value = 0
    for position in range(offset, offset + 8):
        value = value << 7 | data[position] & 0x7F
        if data[position] <= 0x7F:
            return value, position + 1
    return value << 8 | data[offset + 8], offset + 9
