"""The warning about an engine with the fallback SQLite. No I/O."""

from __future__ import annotations

from typing import Final, NamedTuple

FALLBACK_SQLITE_VERSION: Final = "3.46.1"  # As in engine/sources.py.


class Advisory(NamedTuple):
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.problem}: {self.remedy}"


FALLBACK_SQLITE: Final = Advisory(
    f"the engine was built with the fallback SQLite {FALLBACK_SQLITE_VERSION}, which lacks security fixes",
    "reinstall from a wheel or with HA_CONTROLLER_SQLITE_SOURCE, and restart this member"
    " (see docs/reference/libdqlite.md in the project's source)",
)


def for_engine(sqlite_version: str) -> Advisory | None:
    return FALLBACK_SQLITE if sqlite_version == FALLBACK_SQLITE_VERSION else None
