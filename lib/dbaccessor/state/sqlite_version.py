"""Records which SQLite version has used a state directory, in case of a later fallback to the system's libdqlite.

A schema may use SQL that only the engine's SQLite knows. An older SQLite could not open that database.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from dbaccessor.dqlite import native
from dbaccessor.support import files

FILE = "sqlite-version"


def check(state_dir: Path) -> None:
    """Raise LibraryTooOld if the engine has used this directory, and the fallback has an older SQLite."""
    library = native.load()
    if library.has_pinned_sqlite or os.environ.get(native.LIBRARY_VARIABLE):
        return
    from dbaccessor.unpatched import older_sqlite

    older_sqlite.refuse(state_dir, state_dir / FILE)


def record(state_dir: Path) -> None:
    """Record the engine's SQLite version. The caller must hold the directory's lock."""
    library = native.load()
    if library.has_pinned_sqlite:
        with contextlib.suppress(OSError):  # A member with a full disk must still start, to report that in its status.
            files.replace(state_dir / FILE, b"%d\n" % library.c.sqlite3_libversion_number())
