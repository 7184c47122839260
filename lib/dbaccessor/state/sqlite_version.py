"""Keeps a fallback to the machine's libdqlite from putting an older SQLite under existing data.

A schema may use SQL that only the pinned engine's SQLite knows. An older SQLite could not open that database.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from dbaccessor import errors
from dbaccessor.dqlite import native
from dbaccessor.support import files

FILE = "sqlite-version"


def check(state_dir: Path) -> None:
    """Raise LibraryTooOld if the pinned engine has used this directory, and the fallback has an older SQLite."""
    library = native.load()
    if library.has_pinned_sqlite or os.environ.get(native.LIBRARY_VARIABLE):
        return
    try:
        recorded = int((state_dir / FILE).read_bytes())
    except (FileNotFoundError, NotADirectoryError, ValueError):
        return
    if (loaded := library.c.sqlite3_libversion_number()) < recorded:
        raise errors.LibraryTooOld(
            f"the data in {state_dir} may need SQLite {_dotted(recorded)}, and this machine's libdqlite has"
            f" {_dotted(loaded)}. {native.remedy()}. If your schema needs no newer SQLite, you can instead set"
            f" {native.LIBRARY_VARIABLE}={native.library_path()}"
        )


def record(state_dir: Path) -> None:
    """Note the version of the pinned engine's SQLite. Hold the directory's lock."""
    library = native.load()
    if library.has_pinned_sqlite:
        with contextlib.suppress(OSError):  # A member with a full disk must start, to say so in its status.
            files.replace(state_dir / FILE, b"%d\n" % library.c.sqlite3_libversion_number())


def _dotted(number: int) -> str:
    return f"{number // 1_000_000}.{number // 1000 % 1000}.{number % 1000}"
