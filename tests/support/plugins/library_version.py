"""The warning that members log if the engine was built with the fallback SQLite."""

from __future__ import annotations

from dbaccessor.dqlite import native
from dbaccessor.member.policy import remedies

_ADVISORY = remedies.fallback_sqlite(native.load().sqlite_version)
WARNINGS = [str(_ADVISORY)] if _ADVISORY else []


def without_warning(logged: str) -> str:
    """Return a log without `WARNINGS`."""
    return "".join(line for line in logged.splitlines(keepends=True) if not any(text in line for text in WARNINGS))
