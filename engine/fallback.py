"""Checks the machine's libdqlite, which takes the place of an engine that cannot be built."""

from __future__ import annotations

import ctypes

_MIN_VERSION = 11800


def is_usable(name: str) -> bool:
    """Return whether the linker finds libdqlite 1.18 or later under this name. The library stays loaded."""
    try:
        return bool(ctypes.CDLL(name).dqlite_version_number() >= _MIN_VERSION)
    except (OSError, AttributeError):
        return False
