"""The limits on the size of a transaction, a database and a value, and on the memory of statements.

`dbaccessor.dqlite.engine_guards` applies them.

Versions: seen with 1.18.7; the limit of a database was read in its source
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py and tests/functional/dbaccessor/dbapi/test_bounds.py
Remove when: the library computes offsets in 64 bits, and lets its host limit a connection
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

# A larger transaction is replicated in parts of a quarter of this size. The other commits wait for two of them.
SPLIT_BYTES = 4 << 20
# After the last part, each member applies the whole transaction without a break, and all other commits wait for that.
MAX_COMMIT_BYTES: Final = 512 << 20
MAX_LONE_COMMIT_BYTES: Final = 2 << 30
# Without parts, a transaction is one message, and the other commits wait for all of it.
MAX_WHOLE_COMMIT_BYTES: Final = 120 << 20
# A lack of memory or disk space never lowers the limit below this, so that rows can still be deleted.
MIN_COMMIT_BYTES: Final = 16 << 20
# A follower needs memory for the log and the pending pages, and some headroom. The leader needs four copies, but its
# free memory has already dropped by one when the transaction commits.
MEMORY_COPIES: Final = 3
DISK_COPIES: Final = 2  # The log and the next snapshot.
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


class CommitLimit(NamedTuple):
    """How many bytes one transaction may change, and the end of the error message for a larger one."""

    size_bytes: int
    reason: str


def for_commit(
    *, alone: bool, sends_parts: bool, free_memory: Mapping[str, int], free_disk: Mapping[str, int]
) -> CommitLimit:
    """Return the limit of a transaction. The mappings have the free bytes of the members, by id.

    A follower cannot refuse an entry, so the leader has to refuse whatever some member has no room for.
    """
    if not sends_parts:
        limits = [_limit(MAX_WHOLE_COMMIT_BYTES, " until every member has been upgraded", "finish the upgrade, or ")]
    else:
        limits = [_limit(MAX_LONE_COMMIT_BYTES if alone else MAX_COMMIT_BYTES)]
    for resource, amounts, copies in (("memory", free_memory, MEMORY_COPIES), ("disk space", free_disk, DISK_COPIES)):
        limits += [
            _limit(
                max(MIN_COMMIT_BYTES, free_bytes // copies),
                f", because member {member} has only {free_bytes >> 20} MiB of free {resource}",
                f"add {resource} there, or ",
            )
            for member, free_bytes in amounts.items()
        ]
    return min(limits, key=lambda limit: limit.size_bytes)


def _limit(size_bytes: int, cause: str = "", remedy: str = "") -> CommitLimit:
    reason = f"the limit is {size_bytes >> 20} MiB of changed pages{cause}; {remedy}split it into smaller transactions"
    return CommitLimit(size_bytes, reason)


def for_split(*, sends_parts: bool) -> int:
    """Return the size above which a transaction is split. Without `sends_parts`, that is above the limit.

    A larger one may just be committing when the limit drops. It must be split, because libdqlite never delivers a
    message of more than 500 MiB.
    """
    return SPLIT_BYTES if sends_parts else 2 * MAX_WHOLE_COMMIT_BYTES


# The settings of the node in this process. `dbaccessor.member` sets them, and the node's threads read them.
commit_bytes, commit_reason = for_commit(alone=False, sends_parts=False, free_memory={}, free_disk={})
is_alone = False
max_value_mib: int | None = None


def for_value(database_bytes: int) -> int:
    """Return how many bytes one value or row may have on the leader, in a database of this size.

    SQLite's own limit is 1 GB, which a faulty join under `group_concat` can reach with a few megabytes of data. SQLite
    also refuses to read a stored value that exceeds the limit, so the default covers anything that the database
    contains. The only member of a cluster keeps SQLite's limit.
    """
    if max_value_mib is not None:
        return min(MAX_VALUE_BYTES, max_value_mib << 20)
    return MAX_VALUE_BYTES if is_alone else min(MAX_VALUE_BYTES, max(MIN_DEFAULT_VALUE_BYTES, database_bytes))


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
