"""Conditions that the installed libdqlite must meet for a test to apply."""

from __future__ import annotations

import pytest

from dbaccessor.dqlite import native
from dbaccessor.status import UNPATCHED
from dbaccessor.support import advisories

IS_OLD = native.load().version_info < (1, 18, 2)
_ADVISORY = (
    advisories.for_engine(native.load().sqlite_version)
    if native.load().pinned
    else advisories.for_libdqlite(native.load().version)
)
# The warnings that every member logs about this library at startup.
WARNINGS = [str(warning) for warning in (None if native.load().pinned else UNPATCHED, _ADVISORY) if warning]

# Older versions keep it on the heap, where the log's length is invisible, but they survive a long log.
wal_index_in_files = pytest.mark.skipif(IS_OLD, reason="this libdqlite does not keep its wal-index in files")

# 1.18.1, which reports itself as 1.18.0, cannot do anything else during a slow query.
queries_on_threads = pytest.mark.skipif(IS_OLD, reason="this libdqlite runs queries on the loop that answers everybody")

# 1.18.1 returns an empty database.
missing_databases_refused = pytest.mark.skipif(IS_OLD, reason="this libdqlite dumps a database that is not there")

returning = pytest.mark.skipif(IS_OLD, reason="this libdqlite cannot run RETURNING")
explains_writes = pytest.mark.skipif(IS_OLD, reason="this libdqlite cannot run EXPLAIN of a write")
large_temporary_tables = pytest.mark.skipif(IS_OLD, reason="this libdqlite crashes on a temporary table on disk")
waits_for_lock = pytest.mark.skipif(IS_OLD, reason="this libdqlite lets no writer wait for the write lock")
vacuum = pytest.mark.skipif(IS_OLD, reason="this libdqlite cannot run VACUUM")
begin_with_parameters = pytest.mark.skipif(IS_OLD, reason="this libdqlite needs BEGIN in a request of its own")

patched = pytest.mark.skipif(not native.load().pinned, reason="a distribution's libdqlite lacks our patches")
unpatched = pytest.mark.skipif(native.load().pinned, reason="the engine does not have this fault")


def without_warning(logged: str) -> str:
    """Return a log without `WARNINGS`."""
    return "".join(line for line in logged.splitlines(keepends=True) if not any(text in line for text in WARNINGS))
