"""The length that one value or row may have on the leader. `client_connections` applies it.

SQLite's own limit is 1 GB, which a wrong join under `group_concat` reaches with a few megabytes of data. SQLite also
refuses to read a stored value above the limit. So the default covers all that the database holds, or can be given.

Versions: all
Test: tests/functional/dbaccessor/dbapi/test_bounds.py
Remove when: the library lets its host set the limits of a connection
"""

from __future__ import annotations

from typing import Final

from dbaccessor.dqlite.workarounds import commit_limit

MIN_DEFAULT_BYTES = 128 << 20
# SQLITE_MAX_LENGTH, which no connection can exceed.
MAX_BYTES: Final = 1_000_000_000

# `max-value-mib` for the node in this process. `dbaccessor.member.worker` sets it, and the node's threads read it.
setting_mib: int | None = None


def choose(database_bytes: int) -> int:
    """Return the present limit in bytes for a database of this size."""
    if setting_mib is not None:
        return min(MAX_BYTES, setting_mib << 20)
    return min(MAX_BYTES, max(MIN_DEFAULT_BYTES, commit_limit.limit_bytes, database_bytes))
