"""Locates the engine, which is our build of libdqlite, without loading it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

LIBRARY_VARIABLE: Final = "HA_CONTROLLER_LIBDQLITE"
_BUNDLED: Final = Path(__file__).with_name("libdqlite.so.0")


def path() -> str:
    """Return the engine's path. In a client-only installation, the file is missing."""
    return os.environ.get(LIBRARY_VARIABLE) or str(_BUNDLED)


def remedy() -> str:
    """Return instructions for getting the engine."""
    install = "rerun `pip install` with --force-reinstall --no-cache-dir, or run scripts/setup in a checkout"
    if not os.environ.get(LIBRARY_VARIABLE):
        return f"To get the engine, {install}"
    return f"Unset {LIBRARY_VARIABLE}" if _BUNDLED.exists() else f"Unset {LIBRARY_VARIABLE}, and then {install}"
