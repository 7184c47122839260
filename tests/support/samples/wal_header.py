"""The header of a wal-index, made by hand."""

from __future__ import annotations

import struct


def header(frames: int, version: int = 3007000) -> bytes:
    """One of its two copies."""
    return struct.pack("=IIIBBHIIIIIIII", version, 0, 7, 1, 0, 4096, frames, 50, 1, 2, 3, 4, 5, 6)
