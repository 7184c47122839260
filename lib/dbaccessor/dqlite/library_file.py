"""Says which file has libdqlite, without loading it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

LIBRARY_VARIABLE: Final = "HA_CONTROLLER_LIBDQLITE"
SONAME: Final = "libdqlite.so.0"
_BUNDLED: Final = Path(__file__).with_name(SONAME)


def path() -> str:
    """Return SONAME if the machine's own library must serve."""
    return os.environ.get(LIBRARY_VARIABLE) or (str(_BUNDLED) if _BUNDLED.exists() else SONAME)
