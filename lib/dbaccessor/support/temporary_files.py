"""Finds a place for temporary files on a machine without a writable temporary directory, such as some containers."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import tempfile
from collections.abc import Iterable
from pathlib import Path


def fall_back_to(state_dir: Path) -> Path | None:
    """Let `tempfile` and Python's SQLite use the state directory if the machine has no place for temporary files.

    Return the chosen directory, or None if nothing has changed. SQLITE_TMPDIR takes precedence. If the state directory
    does not exist yet, its nearest writable parent is used.
    """
    if _first_writable((os.environ.get("TMPDIR"), "/var/tmp", "/tmp")):
        return None
    directory = _first_writable((os.environ.get("SQLITE_TMPDIR"), state_dir, *state_dir.absolute().parents))
    if directory is None:
        return None
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        tempfile.tempdir = str(directory)
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        connection.execute(pragma(directory))
    return directory


def pragma(folder: Path) -> str:
    """Return the statement that sets the directory for all connections. SQLite only reads SQLITE_TMPDIR at startup."""
    literal = str(folder).replace("'", "''")
    return f"PRAGMA temp_store_directory = '{literal}'"


def _first_writable(directories: Iterable[str | Path | None]) -> Path | None:
    return next((Path(path).absolute() for path in directories if path and os.access(path, os.W_OK | os.X_OK)), None)
