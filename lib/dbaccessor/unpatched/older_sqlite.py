"""Prevents a fallback to the system's libdqlite from opening existing data with an older SQLite."""

from __future__ import annotations

from pathlib import Path

from dbaccessor import errors
from dbaccessor.dqlite import native


def refuse(state_dir: Path, version_file: Path) -> None:
    """Raise LibraryTooOld if the loaded SQLite is older than the one that `version_file` records."""
    try:
        recorded = int(version_file.read_bytes())
    except (FileNotFoundError, NotADirectoryError, ValueError):
        return
    if (loaded := native.load().c.sqlite3_libversion_number()) < recorded:
        raise errors.LibraryTooOld(
            f"the data in {state_dir} may need SQLite {_dotted(recorded)}, but this machine's libdqlite has"
            f" {_dotted(loaded)}. {native.remedy()}. If your schema does not need the newer SQLite, you can instead set"
            f" {native.LIBRARY_VARIABLE}={native.library_path()}"
        )


def _dotted(number: int) -> str:
    return f"{number // 1_000_000}.{number // 1000 % 1000}.{number % 1000}"
