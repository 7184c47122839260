"""The limits on the size of a transaction, a database and a value, and on the memory of statements.

`dbaccessor.dqlite.engine_guards` applies them.

Versions: seen with 1.18.7; the limit of a database was read in its source
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py and tests/functional/dbaccessor/dbapi/test_bounds.py
Remove when: the library splits large transactions, computes offsets in 64 bits, and lets its host limit a connection
"""

from __future__ import annotations

from typing import Final

from dbaccessor import timing

# A link of 1 Gbit/s carries a little less than this within an election timeout of 15 latencies.
COMMIT_BYTES_PER_LATENCY_MS: Final = 2 << 20
MAX_COMMIT_BYTES: Final = 480 << 20
# libdqlite stores an entry with one system call, and Linux writes less than 2 GiB in one.
MAX_LONE_COMMIT_BYTES: Final = 2 << 30
# The SQL function that returns `commit_bytes`.
COMMIT_FUNCTION: Final = "ha_controller_commit_limit"

PAGE_BYTES: Final = 4096
# A larger database can still be restored and read.
MAX_DATABASE_BYTES = 5 << 30
# For a connection that never commits, but needs new pages even in a full database.
UNLIMITED_PRAGMA: Final = "PRAGMA max_page_count = 1073741823"

MIN_DEFAULT_VALUE_BYTES = 128 << 20
# SQLITE_MAX_LENGTH, which no connection can exceed.
MAX_VALUE_BYTES: Final = 1_000_000_000

# docs/how-to/sizing.md recommends 512 MiB. The remainder is for the program, raft's log and the queues.
MIN_STATEMENTS_BYTES = 192 << 20


def for_commit(latency_ms: int, *, alone: bool) -> int:
    """Return how many bytes one transaction may change. The node rolls a larger one back.

    A transaction is one message to each member, and the member only responds to the leader once it has stored all of
    it. If that takes longer than an election timeout, the leader steps down, and the outcome is unknown. libdqlite
    never delivers a message of more than 500 MiB, so such a transaction would block all later ones. The only member of
    a cluster has a higher limit, because it sends nothing.
    """
    if alone:
        return MAX_LONE_COMMIT_BYTES
    return min(MAX_COMMIT_BYTES, COMMIT_BYTES_PER_LATENCY_MS * max(latency_ms, timing.LATENCY_DEFAULT_MS))


# The settings of the node in this process. `dbaccessor.member` sets them, and the node's threads read them.
commit_bytes = for_commit(timing.LATENCY_DEFAULT_MS, alone=False)
max_value_mib: int | None = None


def for_value(database_bytes: int) -> int:
    """Return how many bytes one value or row may have on the leader, in a database of this size.

    SQLite's own limit is 1 GB, which a faulty join under `group_concat` can reach with a few megabytes of data. SQLite
    also refuses to read a stored value that exceeds the limit, so the default covers anything that the database
    contains or that one transaction can write.
    """
    if max_value_mib is not None:
        return min(MAX_VALUE_BYTES, max_value_mib << 20)
    return min(MAX_VALUE_BYTES, max(MIN_DEFAULT_VALUE_BYTES, commit_bytes, database_bytes))


def for_statements() -> int:
    """Return how much memory all clients' statements may take together. The engine adds its largest database's size.

    An operator who permits longer values needs more: changing a value takes the old one, the new one and its row.
    """
    return max(MIN_STATEMENTS_BYTES, 3 * ((max_value_mib or 0) << 20))


def database_warning(name: str, size_bytes: int) -> str | None:
    """Return a warning if a restored or imported database is too large to grow, or None."""
    if size_bytes < MAX_DATABASE_BYTES:
        return None
    return (
        f"{name}: cannot grow because its size is {size_bytes >> 20} MiB and the limit is {MAX_DATABASE_BYTES >> 20}"
        " MiB: delete rows, or move tables to another database"
    )
