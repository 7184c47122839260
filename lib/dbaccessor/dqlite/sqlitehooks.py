"""Sets up each SQLite connection of a node, whichever client has opened it. `walguard` calls `Hooks.attach`.

docs/explanation/dangerous-requests.md says what happens without this. As in `walguard`, the calls into SQLite keep the
GIL, because they are quick and never block.
"""

from __future__ import annotations

import ctypes
from ctypes import c_char_p, c_int, c_void_p
from typing import Any, Final

# Keep all changed pages in memory until COMMIT. If SQLite writes some of them to the log earlier, and a failed
# statement then takes them back, libdqlite does not replicate the COMMIT, and aborts at the next write.
_PRAGMAS: Final = b"PRAGMA cache_spill = OFF"


class Hooks:
    """Uses the SQLite of the libdqlite at `path`. Keep this object for as long as the process runs."""

    def __init__(self, path: str) -> None:
        library = ctypes.PyDLL(path)

        def declare(name: str, *arguments: Any) -> Any:
            return ctypes.PYFUNCTYPE(c_int, *arguments)((name, library))

        self._exec = declare("sqlite3_exec", c_void_p, c_char_p, c_void_p, c_void_p, c_void_p)

    def attach(self, db: int) -> int:
        """Set up the new connection at the address `db`. Return SQLite's result code: an error fails the opening."""
        return int(self._exec(db, _PRAGMAS, None, None, None))
