"""The requests of a transaction on the replica. No I/O. engine/src/client_transactions.c is the other side."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.sql.internal_tables import MARKS
from dbaccessor.sql.statements import EXPECT_FUNCTION, GRANT_FUNCTION, WATCH_FUNCTION
from dbaccessor.sql.values import Value

# One request carries at most this much. A longer transaction sends its writes in parts, so that COMMIT stays quick.
MAX_WRITES: Final = 1000
MAX_WRITE_BYTES: Final = 1 << 20

# This query follows BEGIN IMMEDIATE in the same round trip.
ASK_FOR_GRANT: Final = wire.encode(
    wire.Request(wire.RequestType.QUERY_SQL, (0, f"SELECT {GRANT_FUNCTION}()"), mark=wire.ASKS_FOR_GRANT)
)
_GRANT: Final = struct.Struct("<3Q2q")


class Grant(NamedTuple):
    """The state for which the leader has granted the write lock.

    - `term`: the Raft term in which it leads
    - `log_index`: a committed index. No later entry changes this database or the members.
    - `max_pages`: the size at which the database is full
    - `build` and `estimates`: digests of its SQLite, and of what its query planner knows (engine/src/digests.h)
    """

    term: int
    log_index: int
    max_pages: int
    build: int
    estimates: int

    @classmethod
    def decode(cls, answer: object) -> Grant | None:
        """Return None if the leader is changing the members, or has answered in a later version's format."""
        if not isinstance(answer, bytes) or len(answer) != _GRANT.size:
            return None
        return cls._make(_GRANT.unpack(answer))


class UnsentWrites:
    """The writes and savepoints that have run on the replica, and that the leader has not seen yet."""

    def __init__(self) -> None:
        self._calls: list[Call] = []
        self._bytes = 0
        self._digest = 0

    def __len__(self) -> int:
        return len(self._calls)

    def has_room_for(self, calls: Sequence[Call]) -> bool:
        size = sum(len(call.request) for call in calls)
        return len(self._calls) + len(calls) <= MAX_WRITES and self._bytes + size <= MAX_WRITE_BYTES

    def obstacle(self, calls: Sequence[Call]) -> str | None:
        """Return why these calls, which have one statement, cannot be added."""
        if not self.has_room_for(calls):
            return f"a write and its values have more than {MAX_WRITE_BYTES >> 20} MiB"
        if MARKS in calls[0].sql.lower():  # The commit's own mark may then fail, which only the leader can tell.
            return "a statement changes the table of commit marks"
        _, opening, rest = calls[0].sql.rpartition("/*")
        if opening and "*/" not in rest:  # It would hide the rest of the request, with the check and COMMIT.
            return "a statement may end within a comment"
        return None

    def add(self, calls: Sequence[Call], digest: int) -> None:
        """`digest` covers the changes of all calls so far."""
        self._calls += calls
        self._bytes += sum(len(call.request) for call in calls)
        self._digest = digest

    def encode(self, *, commits: bool) -> tuple[str, list[Value]]:
        """Return statements that repeat the writes, and that fail unless these make the same changes, and their values.

        The leader stops a request at its first error. Its functions stand behind WHERE, because they must yield no row.
        """
        writes = "".join(f"{call.sql}\n;" for call in self._calls)
        sql = f"SELECT 1 WHERE {WATCH_FUNCTION}(); {writes} SELECT 1 WHERE {EXPECT_FUNCTION}(?, {commits:d})"
        values = [value for call in self._calls for value in call.params]
        return sql, [*values, self._digest]
