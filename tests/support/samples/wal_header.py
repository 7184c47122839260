"""A hand-built wal-index header."""

from __future__ import annotations

import struct


def header(frames: int, version: int = 3007000) -> bytes:
    """Return one of the header's two copies."""
    return struct.pack("=IIIBBHIIIIIIII", version, 0, 7, 1, 0, 4096, frames, 50, 1, 2, 3, 4, 5, 6)
