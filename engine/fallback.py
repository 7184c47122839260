"""Checks the machine's libdqlite, which takes the place of an engine that cannot be built."""

from __future__ import annotations

import ctypes

# Earlier versions can corrupt stored data, so they are used only if the user names one.
MIN_VERSION = "1.18.2"
MIN_NAMED_VERSION = "1.18.0"


def is_usable(name: str, min_version: str = MIN_VERSION) -> bool:
    """Return whether the linker finds at least this version of libdqlite under `name`. The library stays loaded."""
    major, minor, release = map(int, min_version.split("."))
    try:
        return bool(ctypes.CDLL(name).dqlite_version_number() >= major * 10000 + minor * 100 + release)
    except (OSError, AttributeError):
        return False
