"""Warnings about library versions that a member can run on, but should not. No I/O."""

from __future__ import annotations

from typing import Final, NamedTuple

# These free a page that is still in use if a database grows during a snapshot. Debian 13's 1.18.1 reports 1.18.0.
# The HAControllerUnsafeLibdqlite alert matches the same versions.
CORRUPTING_VERSIONS: Final = ("1.18.0", "1.18.1")
FALLBACK_SQLITE_VERSION: Final = "3.46.1"  # As in engine/sources.py.


class Advisory(NamedTuple):
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.problem}: {self.remedy}"


CORRUPTING_LIBDQLITE: Final = Advisory(
    "libdqlite is older than 1.18.2 and can corrupt stored data",
    "unset HA_CONTROLLER_LIBDQLITE, reinstall with a C compiler or from a wheel, and restart this member"
    " (see docs/reference/unpatched-libdqlite.md in the project's source)",
)
FALLBACK_SQLITE: Final = Advisory(
    f"the engine was built with the fallback SQLite {FALLBACK_SQLITE_VERSION}, which lacks security fixes",
    "reinstall from a wheel or with HA_CONTROLLER_SQLITE_SOURCE, and restart this member"
    " (see docs/reference/libdqlite.md in the project's source)",
)


def for_libdqlite(version: str) -> Advisory | None:
    return CORRUPTING_LIBDQLITE if version in CORRUPTING_VERSIONS else None


def for_engine(sqlite_version: str) -> Advisory | None:
    return FALLBACK_SQLITE if sqlite_version == FALLBACK_SQLITE_VERSION else None
