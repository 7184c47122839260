"""Decodes the rows of a response without a Python call per row, if the engine is installed.

engine/src/wire_rows.c converts the rows to MessagePack, which msgspec decodes. Both are loaded lazily, at the first
large response, because jobs import this module without msgspec and programs with only small results need neither.
"""

from __future__ import annotations

import functools
import importlib
from collections.abc import Callable
from typing import Any, Final

from dbaccessor.dqlite import library_file
from dbaccessor.support import interruptions

# Below MIN_BYTES, Python is just as fast. Above _MAX_BYTES, the response must contain a large row, because a node
# starts a new response after 4 or 32 KiB.
MIN_BYTES = 512
_MAX_BYTES: Final = 64 << 10

Part = tuple[tuple[Any, ...], ...]


def decode(data: bytes, columns: int) -> Part | None:
    """Return the rows, or None if Python must decode them because the engine is missing or the data is invalid."""
    decoder = _load()
    return None if decoder is None else decoder(data, columns)


def is_worthwhile(size_bytes: int) -> bool:
    return MIN_BYTES <= size_bytes <= _MAX_BYTES


@functools.cache
def _load() -> Callable[[bytes, int], Part | None] | None:
    try:
        import ctypes

        msgspec = importlib.import_module("msgspec")  # It is optional here.
        size_t = ctypes.c_size_t
        prototype = ctypes.PYFUNCTYPE(size_t, ctypes.c_char_p, size_t, size_t, ctypes.c_void_p, size_t)
        convert = prototype(("dbaccessor_convert_rows", ctypes.PyDLL(library_file.path())))
    except (ImportError, OSError, AttributeError) as error:  # A client-only installation has no engine.
        interruptions.reraise_if_from_signal(error)
        return None
    # This type has no Struct, so threads may share the decoder (`dbaccessor.support.decoding`).
    unpack: Callable[[memoryview], Part] = msgspec.msgpack.Decoder(Part).decode

    def decode_with_engine(data: bytes, columns: int) -> Part | None:
        # A value of one word takes at most 12 bytes in MessagePack. A longer one grows by less.
        output = bytearray(2 * len(data) + 32)
        start = ctypes.c_char.from_buffer(output)
        size = convert(data, len(data), columns, ctypes.addressof(start), len(output))
        try:
            return unpack(memoryview(output)[:size]) if size else None
        except (UnicodeDecodeError, msgspec.DecodeError) as error:  # The exception type depends on msgspec's version.
            interruptions.reraise_if_from_signal(error)
            return None

    return decode_with_engine
