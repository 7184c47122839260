"""Rebuilds a database file's computed indexes (`dbaccessor.sql.computed_indexes`) for the SQLite that will use it."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path
from typing import Any

from dbaccessor.backup import archive, member_sqlite
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite import native, udf_loader
from dbaccessor.sql import computed_indexes


def for_import(path: Path) -> list[str]:
    """Like `for_members`, but also for a file whose program may have replaced a built-in collation."""
    with member_sqlite.connect(path) as database:
        for collation in ("NOCASE", "RTRIM"):
            database.query(f"REINDEX {collation}")
        return _rebuild(database.query)


def for_members(name: str, path: Path) -> list[str]:
    """Rebuild the indexes with the engine's SQLite. Return a description of each failure."""
    with member_sqlite.connect(path) as database:
        if name == CONTROLLER:  # The first leader then needn't check the restored databases again.
            database.query(computed_indexes.record_version(native.load().sqlite_version))
        return _rebuild(database.query)


def for_python(path: Path) -> list[str]:
    """Rebuild the indexes with Python's SQLite, which most likely reads an export. Return the same as `for_members`."""
    with closing(archive.connect(path)) as database:
        udf_loader.define_all_on(database)
        return _rebuild(lambda sql: database.execute(sql).fetchall())


def _rebuild(run: Callable[[str], Iterable[Any]]) -> list[str]:
    try:
        indexes = run(computed_indexes.QUERY)
    except sqlite3.Error as error:
        return [f"the indexes cannot be listed ({error})"]
    failures = []
    for table, index in indexes:
        try:
            run(computed_indexes.rebuild(index))
        except sqlite3.Error as error:
            failures.append(f"the index {index} on {table} cannot be rebuilt ({error})")
    return failures
