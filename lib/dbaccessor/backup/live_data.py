"""Selects the databases for a backup from a copy of the cluster's files, and removes deleted data from each."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import closing
from pathlib import Path

from dbaccessor.backup import archive, database_list, unused_space
from dbaccessor.client.aio.namespaces import CONTROLLER, CREATING
from dbaccessor.sql import internal_tables
from dbaccessor.sql.internal_tables import MARKS, WATCH_LOG


def databases(files: Mapping[str, Path], listed: Collection[str]) -> dict[str, Path | None]:
    """Return the file of each database that exists, or None if it has no content yet. Raises sqlite3.Error.

    The database list in `files` takes precedence over `listed`, which was read earlier. An unlisted database only
    counts if `is_created_by_a_client`.
    """
    rows = _read_list(files[CONTROLLER])
    paths = {name: files.get(name) for name in (listed if rows is None else (CONTROLLER, *rows))}
    for name, (incarnation, complete) in (rows or {}).items():
        is_unfinished = complete == CREATING and name in files
        if is_unfinished and database_list.read_incarnation(files[name]) not in (None, incarnation):
            paths[name] = None  # The content belongs to a deleted database of the same name.
    for name in sorted(files.keys() - paths.keys()):
        if is_created_by_a_client(files[name]):
            paths[name] = files[name]
    return paths


def _read_list(controller: Path) -> dict[str, tuple[str, str]] | None:
    """Return each listed database's `incarnation` and `complete` columns, or None if the list lacks these columns."""
    with closing(archive.open_database(controller)) as database:
        if not database.execute("SELECT 1 FROM pragma_table_info('namespace_list') WHERE name = 'complete'").fetchall():
            return None
        rows = database.execute("SELECT namespace, incarnation, complete FROM namespace_list ORDER BY namespace")
        return {name: (incarnation, complete) for name, incarnation, complete in rows}


def is_created_by_a_client(file: Path) -> bool:
    """Return whether an unlisted database has a client's tables, and not those of an interrupted deletion or import."""
    return _has_tables(file) and database_list.read_incarnation(file) is None


def _has_tables(file: Path) -> bool:
    """Return whether the database has any tables other than our internal ones. Raises sqlite3.Error."""
    with closing(archive.open_database(file)) as database:
        tables = database.execute("SELECT sql FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*'")
        return not all(internal_tables.is_own(sql) for (sql,) in tables)


def erase_deleted(name: str, file: Path) -> None:
    """Remove what remains of deleted rows from a copy of a database. Raises sqlite3.Error, BadArchive or OSError."""
    if file.stat().st_size:
        _empty_logs(file)
        unused_space.erase(name, file)


def _empty_logs(file: Path) -> None:
    """Empty the watch log and the commit marks, which store keys and returned integers, even of deleted rows.

    Each keeps its newest number, so that none is used twice. No mark keeps its id, because a client that found its own
    would take the blanked values for its statement's result.
    """
    with closing(archive.connect(file)) as database:
        database.execute("PRAGMA synchronous = OFF")  # The file is temporary.
        definitions = dict(database.execute(internal_tables.QUERY).fetchall())
        if internal_tables.is_own(definitions.get(MARKS)):
            database.execute(f"DELETE FROM {MARKS} WHERE mark_number < (SELECT max(mark_number) FROM {MARKS})")
            database.execute(f"UPDATE {MARKS} SET mark_id = 0, changed = NULL, inserted = NULL")
        if internal_tables.is_own(definitions.get(WATCH_LOG)):
            database.execute(f"DELETE FROM {WATCH_LOG} WHERE seq < (SELECT max(seq) FROM {WATCH_LOG})")
            database.execute(f"UPDATE {WATCH_LOG} SET key = NULL")
