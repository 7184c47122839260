"""Reads the commits, lock waits and conflicts that engine/src/database_load.c counts for this process's nodes."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

# The upper bounds of all buckets but the last, as in the C code.
BUCKET_SECONDS: Final = tuple(0.00025 * 2**n for n in range(16))
_NANOSECONDS_PER_SECOND: Final = 1e9


class DatabaseLoad(NamedTuple):
    """One database's totals since the process started."""

    commits: int
    commit_seconds: float
    waits: int
    wait_seconds: float
    lock_conflicts: int
    snapshot_conflicts: int


class Load(NamedTuple):
    """The totals by database, and a histogram of all commits. `commit_buckets` is not cumulative."""

    databases: Mapping[str, DatabaseLoad] = {}
    commit_buckets: Sequence[int] = (0,) * (len(BUCKET_SECONDS) + 1)
    commit_seconds: float = 0.0


def read(ffi: Any, c: Any, names: Collection[str]) -> Load:
    """Return the load, with the totals of those databases in `names` that a client has tried to write. Thread-safe."""
    capacity = c.dbaccessor_list_database_loads(ffi.NULL, 0)
    while True:
        loads = ffi.new("struct database_load[]", capacity)
        if (count := c.dbaccessor_list_database_loads(loads, capacity)) <= capacity:
            break
        capacity = 2 * count
    databases = {
        name: _convert(load)
        for load in loads[0:count]
        if (name := ffi.string(load.database).decode(errors="replace")) in names
    }
    buckets = ffi.new("uint64_t[]", len(BUCKET_SECONDS) + 1)
    nanoseconds = c.dbaccessor_read_commit_durations(buckets)
    return Load(databases, list(buckets), nanoseconds / _NANOSECONDS_PER_SECOND)


def _convert(load: Any) -> DatabaseLoad:
    return DatabaseLoad(
        commits=load.commits,
        commit_seconds=load.commit_nanoseconds / _NANOSECONDS_PER_SECOND,
        waits=load.waits,
        wait_seconds=load.wait_nanoseconds / _NANOSECONDS_PER_SECOND,
        lock_conflicts=load.lock_conflicts,
        snapshot_conflicts=load.snapshot_conflicts,
    )
