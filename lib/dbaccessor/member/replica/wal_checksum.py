"""Computes the checksum of SQLite's write-ahead log, in its little-endian form.

Every member computes it for every changed page. Doing that in Python holds the GIL long enough to delay the member's
proxy, so the engine has a C function for it.
"""

from __future__ import annotations

import ctypes
import functools
from collections.abc import Callable
from ctypes import c_char_p, c_size_t, c_uint32, c_uint64
from typing import Final

from dbaccessor.dqlite import library_file

# A checksum consists of two 32-bit sums.
type Checksum = tuple[int, int]
INITIAL: Final[Checksum] = (0, 0)
_WORD_MASK: Final = 0xFFFFFFFF


def extend(checksum: Checksum, data: bytes | memoryview) -> Checksum:
    """Return the checksum after `data` has been added to it. The length of `data` must be a multiple of 8."""
    packed_sums = _load_c_function()(bytes(data), len(data), *checksum)
    return packed_sums >> 32, packed_sums & _WORD_MASK


@functools.cache
def _load_c_function() -> Callable[[bytes, int, int, int], int]:
    """Return the function from engine/src/wal_checksum.c."""
    prototype = ctypes.PYFUNCTYPE(c_uint64, c_char_p, c_size_t, c_uint32, c_uint32)
    return prototype(("dbaccessor_wal_checksum", ctypes.PyDLL(library_file.path())))
