"""Names the shadow tables, in which SQLite's virtual tables store their data."""

from __future__ import annotations

from typing import Final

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
