"""Verifies a backup. A restore begins with the same steps, so a backup that passes can be restored.

No step depends on the constraints, functions, collations or virtual tables of a database.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from dbaccessor import errors
from dbaccessor.backup import archive, database_list
from dbaccessor.backup.archive import BadArchive, Manifest
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.sql import internal_tables
from dbaccessor.sql.tokens import quoted
from dbaccessor.state.identity import Known


@dataclass(frozen=True)
class Content:
    """An unpacked backup, ready to be restored.

    `databases` are the non-empty database files. `rows` has the row count of each table in the archive. `entered` names
    the databases that had to be added to the database list, and `missing` those that were listed but are not in the
    archive. `members` are the cluster's members at the time of the backup.
    """

    manifest: Manifest
    databases: dict[str, Path]
    rows: dict[str, dict[str, int]]
    entered: tuple[str, ...]
    members: tuple[Known, ...]
    missing: tuple[str, ...] = ()


def check(path: Path, scratch: Path | None = None) -> Manifest:
    """Verify the whole archive, using a temporary copy in `scratch`. Raises BadArchive or OSError."""
    with archive.scratch_folder(scratch) as folder:
        return unpack(path, Path(folder)).manifest


def unpack(path: Path, folder: Path) -> Content:
    """Verify the archive and extract its databases into `folder`, ready for a restore. Raises BadArchive or OSError."""
    manifest, files = archive.unpack(path, folder)
    for name, file in files.items():
        archive.check_database(name, file)
    try:
        rows = {name: _count_rows(file) for name, file in files.items()}
        missing = database_list.unlist_missing(files)
        databases, added = database_list.complete(files, folder / f"{CONTROLLER}.sqlite")
        former_members = _pop_members(files, rows)
    except (sqlite3.Error, errors.Refused) as error:
        raise BadArchive(f"{path} cannot be restored: {error}") from error
    # A database that was listed, but had no content yet, is an empty file in the archive.
    non_empty = {name: file for name, file in databases.items() if file.stat().st_size}
    return Content(manifest, non_empty, rows, added, former_members, missing)


def _count_rows(path: Path) -> dict[str, int]:
    """Count the rows in each table except our two internal logs. A virtual table's rows are in its shadow tables."""
    if not path.stat().st_size:
        return {}
    counts = {}
    with closing(archive.open_database(path)) as database:
        for name, sql in database.execute(
            "SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND rootpage AND name NOT GLOB 'sqlite_*'"
        ).fetchall():
            if name in (internal_tables.WATCH_LOG, internal_tables.MARKS) and internal_tables.is_own(sql):
                continue
            with suppress(sqlite3.OperationalError):  # Its primary key needs a collation that this process lacks.
                (counts[name],) = database.execute(f"SELECT count(*) FROM {quoted(name)} NOT INDEXED").fetchone()
    return counts


def _pop_members(files: Mapping[str, Path], rows: Mapping[str, Mapping[str, int]]) -> tuple[Known, ...]:
    """Delete the old members from the database and return them. The restored controller adds itself at startup."""
    if "controller_node" not in rows.get(CONTROLLER, ()):
        return ()
    former_members = members(files[CONTROLLER])
    with closing(archive.connect(files[CONTROLLER])) as database:
        database.execute("DELETE FROM controller_node")
        database.execute("DELETE FROM controller_dropped")
    return former_members


def members(controller: Path) -> tuple[Known, ...]:
    """Return the members listed in a backup's controller database. Raises BadArchive."""
    try:
        with closing(archive.open_database(controller)) as database:
            if not database.execute("SELECT 1 FROM sqlite_schema WHERE name = 'controller_node'").fetchall():
                return ()
            rows = database.execute("SELECT controller_id, name, dqlite_bind_address FROM controller_node").fetchall()
    except sqlite3.Error as error:
        raise BadArchive(f"cannot read the backup's member list: {error}") from error
    return tuple(Known(str(i), str(name), str(address or "")) for i, name, address in rows)
