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

    Return the chosen folder, or None if nothing has changed. SQLITE_TMPDIR comes first, and a state directory that does
    not exist yet stands for its parent.
    """
    if _first_writable((os.environ.get("TMPDIR"), "/var/tmp", "/tmp")):
        return None
    folder = _first_writable((os.environ.get("SQLITE_TMPDIR"), state_dir, *state_dir.absolute().parents))
    if folder is None:
        return None
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        tempfile.tempdir = str(folder)
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        connection.execute(pragma(folder))
    return folder


def pragma(folder: Path) -> str:
    """Return the statement that sets the folder for all connections. SQLite reads SQLITE_TMPDIR only at its start."""
    literal = str(folder).replace("'", "''")
    return f"PRAGMA temp_store_directory = '{literal}'"


def _first_writable(folders: Iterable[str | Path | None]) -> Path | None:
    return next((Path(each).absolute() for each in folders if each and os.access(each, os.W_OK | os.X_OK)), None)
