"""Locates the libdqlite shared library without loading it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

LIBRARY_VARIABLE: Final = "HA_CONTROLLER_LIBDQLITE"
SONAME: Final = "libdqlite.so.0"
_BUNDLED: Final = Path(__file__).with_name(SONAME)


def path() -> str:
    """Return the path of the library to load, or SONAME to use the system's library."""
    return os.environ.get(LIBRARY_VARIABLE) or (str(_BUNDLED) if _BUNDLED.exists() else SONAME)
