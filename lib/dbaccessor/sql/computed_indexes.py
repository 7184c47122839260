"""Finds the indexes whose entries SQLite computes, instead of copying them from the rows. No I/O.

Another version or build of SQLite may compute different entries: `round(2.675, 2)` is 2.68 in 3.40 and 2.67 in 3.53.
Queries through such an index then miss rows, until it is rebuilt.
"""

from __future__ import annotations

from typing import Final

from dbaccessor.sql.tokens import quoted

# Yields the table and name of each index that is partial, or has an expression (-2) or a virtual generated column (2)
# in its key. That includes the indexes of UNIQUE constraints.
QUERY: Final = """
SELECT t.name, i.name FROM sqlite_schema AS t, pragma_index_list(t.name) AS i
WHERE t.type = 'table' AND t.rootpage AND (i.partial OR EXISTS (
    SELECT 1 FROM pragma_index_xinfo(i.name) AS k
    WHERE k.cid = -2 OR k.cid IN (SELECT cid FROM pragma_table_xinfo(t.name) WHERE hidden = 2)
))
"""


def rebuild(index: str) -> str:
    """Return the statement that rebuilds an index. Without the schema's name, it could name a collation."""
    return f"REINDEX main.{quoted(index)}"


def record_version(sqlite_version: str) -> str:
    """Return the statement that records, in the controller database, which SQLite has computed all indexes."""
    return f"PRAGMA user_version = {version_number(sqlite_version)}"


def version_number(sqlite_version: str) -> int:
    major, minor, patch = map(int, sqlite_version.split(".")[:3])
    return major * 1_000_000 + minor * 1000 + patch
