"""Adds details from the state directory to a member's status. The command does this, to spare an idle member."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path
from typing import Any

from dbaccessor.client.local_reads import library, shared_state, sqlite_errors
from dbaccessor.client.local_reads.replica_connection import ReplicaConnection
from dbaccessor.state import store


def add_to(document: dict[str, Any], directory: Path) -> None:
    """Add the key `aside` to the status document, and correct `local-reads`."""
    folders = sorted((directory / store.ASIDE).glob("*"))
    document["aside"] = [{"path": str(folder), "bytes": _size_bytes(folder)} for folder in folders]
    reads = document.get("local-reads")
    if reads and reads["on"] and library.has_engine() and (problem := _schema_problem(directory)):
        reads.update(on=False, reason=problem, lasting=True)


def _size_bytes(folder: Path) -> int:
    total = 0
    with contextlib.suppress(OSError):  # The operator may be deleting it.
        for path in folder.rglob("*"):
            total += path.lstat().st_size
    return total


def _schema_problem(directory: Path) -> str | None:
    """Return why this SQLite cannot read a database of the replica. A newer one may have written the schema."""
    for path in sorted((directory / shared_state.FOLDER).glob("*/*.sqlite")):
        try:
            ReplicaConnection(path.absolute()).close()
        except sqlite3.Error as error:
            if sqlite_errors.is_unreadable_schema(error):
                return f"SQLite {library.build()[0]} cannot read the schema of {path.stem}: {error}"
    return None
