"""The little-endian checksum of SQLite's write-ahead log. The engine computes it, or else Python does.

Each member sums every changed page for its copy. In Python, that holds the GIL long enough to delay the proxy.
"""

from __future__ import annotations

import ctypes
import functools
import struct
from collections.abc import Callable
from ctypes import c_char_p, c_size_t, c_uint32, c_uint64

from dbaccessor.dqlite import library_file


def extend(data: bytes | memoryview, first: int, second: int) -> tuple[int, int]:
    """Return the two sums, continued over `data`, whose length is a multiple of 8."""
    if (compiled := _load()) is not None:
        return divmod(compiled(bytes(data), len(data), first, second), 1 << 32)
    for x, y in struct.iter_unpack("<II", data):
        first = (first + x + second) & 0xFFFFFFFF
        second = (second + y + first) & 0xFFFFFFFF
    return first, second


@functools.cache
def _load() -> Callable[[bytes, int, int, int], int] | None:
    prototype = ctypes.PYFUNCTYPE(c_uint64, c_char_p, c_size_t, c_uint32, c_uint32)
    try:
        return prototype(("dbaccessor_wal_checksum", ctypes.PyDLL(library_file.path())))
    except (OSError, AttributeError):  # A distribution's libdqlite lacks the function.
        return None
