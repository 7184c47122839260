"""Makes the header of a SQLite file safe for a node, even if the file cannot be vacuumed.

libdqlite assumes that a database never has more pages than its last commit records. Otherwise it overflows a buffer
when it takes a snapshot. For the fields, see https://www.sqlite.org/file_format.html#the_database_header.
"""

from __future__ import annotations

import struct
from pathlib import Path
from typing import Final

from dbaccessor.backup.archive import PAGE_BYTES

_HEADER_BYTES: Final = 100
_FORMAT_VERSIONS: Final = slice(18, 20)
_CHANGE_COUNTER: Final = slice(24, 28)
_PAGE_COUNT: Final = slice(28, 32)
_FIRST_TRUNK: Final = slice(32, 36)
_FREE_PAGE_COUNT: Final = slice(36, 40)
_DEFAULT_CACHE_SIZE: Final = slice(48, 52)
_LARGEST_ROOT_PAGE: Final = slice(52, 56)  # This is zero unless auto_vacuum is on.
_INCREMENTAL_VACUUM: Final = slice(64, 68)
_VALID_FOR: Final = slice(92, 96)
_WAL_MODE: Final = b"\2\2"
LOCK_PAGE: Final = (1 << 30) // PAGE_BYTES + 1  # SQLite never uses this page.


def adapt(path: Path) -> None:
    """Fix the header of a file that has passed `archive.check_database`, and truncate it after its last page."""
    with path.open("r+b") as file:
        header = bytearray(file.read(_HEADER_BYTES))
        pages = count_pages(header, path.stat().st_size)
        header[_FORMAT_VERSIONS] = _WAL_MODE
        header[_PAGE_COUNT] = pages.to_bytes(4)
        header[_VALID_FOR] = header[_CHANGE_COUNTER]
        # A node measures a transaction by its page cache. In a large cache, pages that were only read would count too.
        header[_DEFAULT_CACHE_SIZE] = bytes(4)
        # Only VACUUM can turn auto_vacuum off. In INCREMENTAL mode, the file only shrinks on a pragma that no client
        # sends.
        header[_INCREMENTAL_VACUUM] = int(any(header[_LARGEST_ROOT_PAGE])).to_bytes(4)
        file.seek(0)
        file.write(header)
        file.truncate(pages * PAGE_BYTES)


def in_wal_mode(content: bytes) -> bytes:
    """Return the beginning of a file, with the journal mode that a node requires."""
    return content[: _FORMAT_VERSIONS.start] + _WAL_MODE + content[_FORMAT_VERSIONS.stop :]


def add_free_pages(first_page: bytes, pages: range) -> tuple[bytes, bytes]:
    """Return a database's first page with `pages` added to its free list, and the trunk to store as `pages[0]`."""
    leaves = [number for number in pages[1:] if number != LOCK_PAGE]
    trunk = first_page[_FIRST_TRUNK] + struct.pack(f">I{len(leaves)}I", len(leaves), *leaves)
    page = bytearray(first_page)
    page[_FIRST_TRUNK] = pages[0].to_bytes(4)
    page[_FREE_PAGE_COUNT] = (int.from_bytes(page[_FREE_PAGE_COUNT]) + 1 + len(leaves)).to_bytes(4)
    return bytes(page), trunk.ljust(PAGE_BYTES, b"\0")


def count_pages(header: bytes | bytearray, file_bytes: int) -> int:
    """Count the pages as SQLite does, ignoring the header's count if the last writer was too old to update it."""
    is_valid = any(header[_PAGE_COUNT]) and header[_VALID_FOR] == header[_CHANGE_COUNTER]
    return int.from_bytes(header[_PAGE_COUNT]) if is_valid else -(-file_bytes // PAGE_BYTES)
