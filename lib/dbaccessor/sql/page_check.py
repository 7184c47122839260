"""Checks the page structure of a SQLite database, regardless of its schema and rows. Used by nodes and backups.

`PRAGMA quick_check` also evaluates constraints and generated columns. An intact database can therefore fail it, for
example when a CHECK has become false over time, or needs a function that this process lacks. SQLite has no switch for
that. We therefore run the pragma on a schema that only names each b-tree, in a transaction that is never committed.

The check finds a broken b-tree, free list or record header, and a page that is used twice or never. Only a checksum
finds a changed value: snapshots, log entries and backups each have one.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from typing import Final

# SQLite checks a row's header up to the last declared column. A table has at most one column more than it has commas.
# Every other b-tree becomes a partial index, of which quick_check compares nothing with a table.
_DECLARE: Final = """
INSERT INTO sqlite_schema
WITH RECURSIVE list (n, columns) AS (
    SELECT 1, 'c1' UNION ALL SELECT n + 1, columns || ',c' || (n + 1) FROM list WHERE n < (SELECT max(n) FROM tree)
), tree (name, rootpage, is_table, n) AS (
    SELECT 'tree' || rowid, rootpage, type = 'table' AND NOT instr(lower(sql), 'without'),
        iif(type = 'table', min(2000, length(sql) - length(replace(sql, ',', '')) + 1), 1)
    FROM sqlite_schema WHERE rootpage != 0 AND name != '{parent}'
)
SELECT iif(is_table, 'table', 'index'), name, iif(is_table, name, '{parent}'), rootpage, iif(
    is_table, 'CREATE TABLE ' || name || ' (' || columns || ')', 'CREATE INDEX ' || name || ' ON {parent} (c1) WHERE 0'
) FROM tree JOIN list USING (n)
"""


def damage(run: Callable[[str], str | None]) -> str | None:
    """Return what is wrong with the pages, or None. Exceptions from `run` propagate.

    `run` runs one statement and returns its first value. Close its connection afterwards to roll back.
    """
    parent = f"parent_{secrets.token_hex(8)}"
    for sql in (
        "PRAGMA cache_spill = OFF",  # No changed page may reach the file.
        "BEGIN IMMEDIATE",
        "PRAGMA quick_check(sqlite_schema)",  # The next statements overwrite its pages.
        f"CREATE TABLE {parent} (c1)",
        "PRAGMA writable_schema = ON",
        _DECLARE.format(parent=parent),
        f"DELETE FROM sqlite_schema WHERE rowid < (SELECT rowid FROM sqlite_schema WHERE name = '{parent}')",
        "PRAGMA writable_schema = RESET",
        "PRAGMA quick_check(1)",
    ):
        if (problem := run(sql)) not in (None, "ok"):
            return str(problem).removeprefix("*** in database main ***\n").splitlines()[0]
    return None
