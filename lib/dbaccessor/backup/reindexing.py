"""Rebuilds a database file's computed indexes (`dbaccessor.sql.computed_indexes`) for the SQLite that will use it."""

from __future__ import annotations

import functools
import sqlite3
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.backup import archive, member_sqlite
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.local_reads.engine_sqlite import EngineSqlite
from dbaccessor.dqlite import native, udf_loader
from dbaccessor.sql import computed_indexes
from dbaccessor.sql.computed_indexes import Index

_SORT_KIB: Final = 64 << 10
_ALL_INDEXES: Final = (
    'SELECT t.name, i.name, i."unique", NULL FROM sqlite_schema AS t, pragma_index_list(t.name) AS i'
    " WHERE t.type = 'table' AND t.rootpage"
)


def for_import(path: Path) -> list[str]:
    """Rebuild all indexes with the engine's SQLite. Return a description of each failure.

    The file's program may have replaced a built-in collation, and no page check finds an index that lacks a row.
    """
    with member_sqlite.connect(path) as database:
        database.query("PRAGMA synchronous = OFF")  # The file is temporary.
        database.query(f"PRAGMA cache_size = {-_SORT_KIB}")
        return _rebuild(database.query, query=_ALL_INDEXES)


def for_members(name: str, path: Path) -> list[str]:
    """Rebuild the indexes with the engine's SQLite, and withdraw those that fail. Return a warning for each.

    Raises Refused if queries would use an index that can be neither rebuilt nor dropped.
    """
    with member_sqlite.connect(path) as database:
        if name == CONTROLLER:  # The first leader then needn't check the restored databases again.
            database.query(computed_indexes.record_version(native.load().sqlite_version))
        return _rebuild(database.query, functools.partial(_withdraw, database, name))


def for_python(path: Path) -> list[str]:
    """Rebuild the indexes with Python's SQLite, which most likely reads an export. Return the same as `for_import`."""
    with closing(archive.connect(path)) as database:
        udf_loader.define_all_on(database)
        return _rebuild(lambda sql: database.execute(sql).fetchall())


def _rebuild(
    run: Callable[[str], Iterable[Any]],
    handle_failure: Callable[[Index, sqlite3.Error], str] = Index.describe_failure,
    query: str = computed_indexes.QUERY,
) -> list[str]:
    try:
        indexes = [Index(*row) for row in run(query)]
    except sqlite3.Error as error:
        return [f"the indexes cannot be listed ({error})"]
    failures = []
    for index in indexes:
        try:
            run(index.rebuild)
        except sqlite3.Error as error:
            failures.append(handle_failure(index, error))
    return failures


def _withdraw(database: EngineSqlite, name: str, index: Index, error: sqlite3.Error) -> str:
    """Take an index whose rebuild has failed out of use, and return the warning. Raises Refused."""
    failure = index.describe_failure(error)
    try:
        database.query(f"EXPLAIN {index.rebuild}")
    except sqlite3.Error:  # Members lack its function or collation, so they can neither search it nor add to it.
        return failure
    if not computed_indexes.is_caused_by_rows(error.sqlite_errorcode):
        raise errors.Refused(f"in {name}, {failure}: correct the cause, and try again") from error
    if index.definition is None:
        raise errors.Refused(
            f"in {name}, {failure}, and its UNIQUE constraint cannot be dropped: use `dbaccessor export`, correct the"
            " rows in that file, and import it"
        ) from error
    try:
        for sql in index.withdrawal:
            database.query(sql)
    except sqlite3.Error as refusal:
        raise errors.Refused(f"in {name}, {failure} or dropped ({refusal}): choose another backup") from refusal
    return index.describe_withdrawal(error)
