"""Lets a SQLAlchemy flush insert many objects with one statement, even if the database generates their keys.

SQLAlchemy sends such objects one at a time, because SQLite doesn't promise the order of RETURNING's rows. Our engine
returns them in the order of the VALUES clause. SQLAlchemy's public option for this sorts the rows by key instead, which
is wrong once a table has used the highest rowid.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

from sqlalchemy import exc

# Any other expression might depend on the rows that were inserted before.
_PLAIN_VALUES: Final = re.compile(r"((\?|CURRENT_TIMESTAMP)(, |$))+")
# In UTF-8, this stays below the 1 MiB at which a transaction leaves the replica.
_MAX_CHARACTERS: Final = 250_000
_VALUE_OVERHEAD: Final = 8


def enable(compiler: Any) -> bool:
    """Allow combining the rows of a compiled statement if it is a flush's plain INSERT, and return whether it is."""
    insert = compiler._insertmanyvalues
    if insert is None or not insert.sort_by_parameter_order or insert.sentinel_columns is not None:
        return False
    statement = compiler.statement
    # A flush rolls back after an error. Any other INSERT must keep the rows before the failing one.
    is_flush = compiler.implicit_returning and not (
        statement._annotations or statement._supplemental_returning or statement._prefixes
    )
    is_plain = not insert.includes_upsert_behaviors and _PLAIN_VALUES.fullmatch(insert.single_values_expr)
    if not (is_flush and is_plain) or _may_refer_to_itself(statement.table):
        return False
    compiler._insertmanyvalues = insert._replace(sort_by_parameter_order=False)
    return True


def max_rows(rows: Iterable[Iterable[object]]) -> int:
    """Return how many of these rows of parameters one statement may insert."""
    return max(1, _MAX_CHARACTERS // max(1, *(sum(map(_size, row)) for row in rows)))


def _size(value: object) -> int:
    if value is None or isinstance(value, (int, float)):
        return _VALUE_OVERHEAD
    if isinstance(value, (str, bytes)):
        return _VALUE_OVERHEAD + len(value)
    if isinstance(value, memoryview):
        return _VALUE_OVERHEAD + value.nbytes
    return _MAX_CHARACTERS  # An adapter could return anything.


def _may_refer_to_itself(table: Any) -> bool:
    """Return whether a later row could hide an earlier row's violation of a foreign key."""
    try:
        return any(key.column.table is table for key in table.foreign_keys)
    except exc.NoReferenceError:
        return True
