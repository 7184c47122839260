"""Names the shadow tables, in which SQLite's virtual tables store their data."""

from __future__ import annotations

import itertools
from typing import Final

from dbaccessor.sql import tokens

_FTS3: Final = ("content", "docsize", "segdir", "segments", "stat")
_RTREE: Final = ("node", "parent", "rowid")
SUFFIXES: Final = {
    "FTS3": _FTS3,
    "FTS4": _FTS3,
    "FTS5": ("config", "content", "data", "docsize", "idx"),
    "GEOPOLY": _RTREE,
    "RTREE": _RTREE,
    "RTREE_I32": _RTREE,
}


def names(table: str, sql: str) -> list[str]:
    """Return the shadow tables that the virtual table with this CREATE statement may have."""
    pairs = list(itertools.pairwise(tokens.split(sql)))
    module = next(second.text.upper() for first, second in pairs if first.is_word("USING"))
    suffixes = SUFFIXES.get(module, ())
    if module == "FTS4" and any(first.is_word("CONTENT") and second.text == "=" for first, second in pairs):
        suffixes = tuple(suffix for suffix in suffixes if suffix != "content")  # The user's table may have that name.
    return [f"{table}_{suffix}" for suffix in suffixes]
