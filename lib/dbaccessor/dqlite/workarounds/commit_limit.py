"""Says how much one transaction may change. The node rolls a larger one back (`sqlite_hooks`, `runaway`).

A transaction is one message to each member, and the member answers the leader only when it has stored all of it. If
that takes longer than an election timeout, the leader steps down, and the outcome is unknown. libdqlite never delivers
a message of more than 500 MiB, so such a transaction would block all later ones.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: the library splits a large transaction into several messages
"""

from __future__ import annotations

from typing import Final

from dbaccessor import timing

# The election timeout is 15 latencies. In that time, a link of 1 Gbit/s carries a little less than this.
BYTES_PER_LATENCY_MS: Final = 2 << 20
MAX_BYTES: Final = 480 << 20
# libdqlite stores an entry with one system call, and Linux writes less than 2 GiB in one.
MAX_ALONE_BYTES: Final = 2 << 30
# The SQL function that returns the node's present limit in bytes.
FUNCTION: Final = "ha_controller_commit_limit"


def choose(latency_ms: int, *, alone: bool) -> int:
    """Return the limit in bytes. The only member of a cluster has a higher one, because it sends nothing."""
    if alone:
        return MAX_ALONE_BYTES
    return min(MAX_BYTES, BYTES_PER_LATENCY_MS * max(latency_ms, timing.LATENCY_DEFAULT_MS))


# The limit for the node in this process. `dbaccessor.member.node_manager` sets it, and the node's threads read it.
limit_bytes = choose(timing.LATENCY_DEFAULT_MS, alone=False)
