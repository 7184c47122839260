"""Repairs the `namespace_list` table in an unpacked archive, so that every restored database has a correct row.

Each database stores a random id, its incarnation (`dbaccessor.client.aio.namespaces`). If its row does not have the
same id, the next `create_database` deletes the database's content. A correct row may be missing for two reasons: the
archive has only some databases, or a database was deleted and created again during the backup.

A database that the archive lacks must have no row, or its clients would silently continue on an empty one.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Collection, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, cast

from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.client.aio import namespaces, reservations, schema
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.dqlite.protocol.wire import Parameters
from dbaccessor.sql import internal_tables

# What a database records about itself: its incarnation (a random id), and the program version that its patches need.
type _Mark = tuple[str, int]


def complete(files: Mapping[str, Path], new: Path) -> tuple[dict[str, Path], tuple[str, ...]]:
    """Add missing rows to the backup's list of databases. Return the databases to restore, and the names added.

    The list is a table in the controller database. If that database is missing, it is created in the file `new`.
    Changes only the unpacked files. Raises Refused if the list cannot be completed.
    """
    databases = dict(files)
    try:
        marks = {name: _read_mark(path) for name, path in files.items() if name != CONTROLLER and path.stat().st_size}
        valid_marks = {name: mark for name, mark in marks.items() if mark is not None}
        if not valid_marks:
            return databases, ()
        if CONTROLLER not in files or not files[CONTROLLER].stat().st_size:
            databases = {CONTROLLER: new, **{name: path for name, path in files.items() if name != CONTROLLER}}
        with closing(archive.connect(databases[CONTROLLER])) as controller:
            return databases, _add_rows(controller, valid_marks)
    except sqlite3.Error as error:
        raise errors.Refused(
            f"cannot update the database list, so the restored databases would later be emptied: {error}"
        ) from error


def missing(controller: Path, saved: Collection[str]) -> tuple[str, ...]:
    """Return the databases that a backup's controller database lists, but that are not in `saved`."""
    with closing(archive.open_database(controller)) as database:
        if not database.execute("PRAGMA table_info(namespace_list)").fetchall():
            return ()
        rows = database.execute("SELECT namespace FROM namespace_list ORDER BY namespace").fetchall()
    return tuple(str(name) for (name,) in rows if name not in saved)


def import_warnings(controller: Path) -> list[str]:
    """Return a warning for each import that was unfinished. The backup has its reservation, but none of its content."""
    with closing(archive.open_database(controller)) as database:
        if not database.execute(f"PRAGMA table_info({reservations.TABLE})").fetchall():
            return []
        query = f"SELECT namespace FROM {reservations.TABLE} EXCEPT SELECT namespace FROM namespace_list"
        return [f"in this backup, {reservations.unfinished(name)}" for (name,) in database.execute(query)]


def unlist_missing(files: Mapping[str, Path]) -> tuple[str, ...]:
    """Delete the rows of the databases that the unpacked archive lacks, and return their names."""
    names = missing(files[CONTROLLER], files) if CONTROLLER in files and files[CONTROLLER].stat().st_size else ()
    if names:
        with closing(archive.connect(files[CONTROLLER])) as controller:
            controller.executemany("DELETE FROM namespace_list WHERE namespace = ?", [(name,) for name in names])
    return names


def read_incarnation(path: Path) -> str | None:
    """Return the incarnation that a database stores, or None if it was never listed or has been deleted."""
    mark = _read_mark(path)
    return None if mark is None else mark[0]


def _read_mark(path: Path) -> _Mark | None:
    """Return the database's incarnation and the program version that it needs, or None if it has no incarnation."""
    with closing(archive.open_database(path)) as database:
        tables = {name.lower(): sql for name, sql in database.execute(internal_tables.QUERY)}
        # Require both tables: in an earlier version, an interrupted deletion left only the FENCE table behind.
        if not internal_tables.is_own(tables.get(namespaces.FENCE)) or "schema_patch" not in tables:
            return None
        row = database.execute(f"SELECT incarnation FROM {namespaces.FENCE}").fetchone()
        needs = 0
        if internal_tables.is_own(tables.get("schema_needs")):
            (needs,) = database.execute("SELECT coalesce(max(version), 0) FROM schema_needs").fetchone()
    return None if row is None else (str(row[0]), int(needs))


def _add_rows(controller: sqlite3.Connection, marks: Mapping[str, _Mark]) -> tuple[str, ...]:
    # Leave WAL mode, so that SQLite writes the new rows into the database file itself and not into a -wal file.
    controller.execute("PRAGMA journal_mode = DELETE").fetchall()
    with controller:
        controller.execute("BEGIN")
        columns = {str(row[1]) for row in controller.execute("PRAGMA table_info(namespace_list)")}
        if "needs" not in columns:
            asyncio.run(_apply_schema(controller))
        incarnations = dict(controller.execute("SELECT namespace, incarnation FROM namespace_list").fetchall())
        added = tuple(name for name, (incarnation, _) in marks.items() if incarnations.get(name) != incarnation)
        for name in added:
            controller.execute(
                "INSERT INTO namespace_list (namespace, incarnation, needs) VALUES (?, ?, ?)"
                " ON CONFLICT (namespace) DO UPDATE SET incarnation = excluded.incarnation,"
                " needs = max(needs, excluded.needs)",
                (name, *marks[name]),
            )
    return added


async def _apply_schema(controller: sqlite3.Connection) -> None:
    patches = schema.controller_patches()
    tx = cast(Any, _LocalTransaction(controller))
    await schema.apply(tx, patches, own_version=len(patches), lowest_version=len(patches))


class _LocalTransaction:
    """A minimal substitute for `Transaction`, so that schema patches can run on a local SQLite file."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    async def query(self, sql: str, params: Parameters = ()) -> Rows:
        return Rows((), tuple(self._database.execute(sql, params).fetchall()))

    execute = query
