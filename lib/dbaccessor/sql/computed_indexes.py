"""Finds and repairs the indexes whose entries SQLite computes, instead of copying them from the rows. No I/O.

Another version or build of SQLite may compute different entries: `round(2.675, 2)` is 2.68 in 3.40 and 2.67 in 3.53.
So may another version of Python, if the index calls a function such as `regexp`. Queries through such an index then
miss rows, until it is rebuilt or withdrawn.
"""

from __future__ import annotations

import sys
from typing import Final, NamedTuple

from dbaccessor import errors
from dbaccessor.sql.tokens import quoted, string_literal

# Yields an `Index` for each index that is partial, or has an expression (-2) or a virtual generated column (2) in its
# key. That includes the indexes of UNIQUE constraints.
QUERY: Final = """
SELECT t.name, i.name, i."unique", (SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = i.name)
FROM sqlite_schema AS t, pragma_index_list(t.name) AS i
WHERE t.type = 'table' AND t.rootpage AND (i.partial OR EXISTS (
    SELECT 1 FROM pragma_index_xinfo(i.name) AS k
    WHERE k.cid = -2 OR k.cid IN (SELECT cid FROM pragma_table_xinfo(t.name) WHERE hidden = 2)
))
"""
_PYTHON_FACTOR: Final = 10_000_000
_WRITES: Final = ("insert", "update")


class Index(NamedTuple):
    """A computed index. `definition` is None if it belongs to a UNIQUE constraint, and so cannot be dropped."""

    table: str
    name: str
    is_unique: bool
    definition: str | None

    @property
    def rebuild(self) -> str:
        """The statement that rebuilds the index. Without the schema's name, it could name a collation."""
        return f"REINDEX main.{quoted(self.name)}"

    @property
    def withdrawal(self) -> tuple[str, ...]:
        """The statements, for one transaction, that take an index out of use because it cannot be rebuilt.

        Nothing then enforces its uniqueness, so triggers reject every write that could violate it.
        """
        drop = () if self.definition is None else (f"DROP INDEX main.{quoted(self.name)}",)
        message = string_literal(f"the unique index {self.name} on {self.table} could not be rebuilt: {self._repair}")
        guards = (
            f"CREATE TRIGGER IF NOT EXISTS {self._guard(write)} BEFORE {write.upper()} ON {quoted(self.table)}"
            f" BEGIN SELECT RAISE(ABORT, {message}); END"
            for write in (_WRITES if self.is_unique else ())
        )
        return (*drop, *guards)

    def describe_failure(self, error: Exception) -> str:
        return f"the index {self.name} on {self.table} cannot be rebuilt ({error})"

    def describe_withdrawal(self, error: Exception) -> str:
        effect = "queries may miss rows" if self.definition is None else "it was dropped"
        if self.is_unique:
            effect += f", and {self.table} rejects inserts and updates"
        return f"{self.describe_failure(error)}, so {effect}: {self._repair}"

    @property
    def _repair(self) -> str:
        if self.definition is None:
            return "copy the correct rows into a new table that replaces this one"
        if not self.is_unique:
            return f"correct the cause, and run {self.definition}"
        guards = " and ".join(map(self._guard, _WRITES))
        return f"in one transaction, drop the triggers {guards}, correct the rows, and run {self.definition}"

    def _guard(self, write: str) -> str:
        return quoted(f"repair_{self.name}_before_{write}")


def is_caused_by_rows(code: int) -> bool:
    """Return whether a REINDEX that compiles, but fails with this code, has found duplicates or an invalid value."""
    return code != errors.TOO_LARGE and code & 0xFF in (errors.ERROR, errors.CONSTRAINT, errors.TOO_BIG)


class Versions(NamedTuple):
    """The versions of SQLite and Python for which all indexes are known to be right. Each is 0 if it is unknown.

    The controller database's `user_version` stores both. Releases up to 0.11.0 store only SQLite's.
    """

    sqlite: int
    python_minor: int

    @classmethod
    def current(cls, sqlite_version: str) -> Versions:
        """Return the versions of a node in this process."""
        major, minor, patch = map(int, sqlite_version.split(".")[:3])
        return cls(major * 1_000_000 + minor * 1000 + patch, sys.version_info.minor)

    @classmethod
    def parse(cls, user_version: int) -> Versions:
        return cls(user_version % _PYTHON_FACTOR, user_version // _PYTHON_FACTOR)

    @property
    def record(self) -> str:
        """The statement that stores these versions in the controller database."""
        return f"PRAGMA user_version = {self.python_minor * _PYTHON_FACTOR + self.sqlite}"


def record_version(sqlite_version: str) -> str:
    """Return the statement that records that this SQLite and this process's Python have computed all indexes."""
    return Versions.current(sqlite_version).record
