"""Builds the requests that a local transaction sends to the leader (engine/src/client_transactions.c). No I/O."""

from __future__ import annotations

import functools
import struct
import time
from collections.abc import Sequence
from typing import Final, NamedTuple

from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.sql import counters
from dbaccessor.sql.internal_tables import MARKS
from dbaccessor.sql.statements import EXPECT_FUNCTION, GRANT_FUNCTION, TIME_FUNCTION, WATCH_FUNCTION
from dbaccessor.sql.values import Value

# One request carries at most this much. A longer transaction sends its writes in parts, so that COMMIT stays quick.
MAX_WRITES: Final = 1000
MAX_ROWS: Final = 4000  # Changing many more could use up `overlay.MAX_CPU_SECONDS`.
MAX_WRITE_BYTES: Final = 1 << 20
MAX_INPUT_BYTES: Final = 512 << 10  # Inputs are sent as one value, which a leader may limit to 1 MiB.

# The leader's error text for a time that its clock has not reached (engine/src/client_transactions.c).
# Other versions match this text, so never reword it.
TIME_AHEAD: Final = "the leader's clock was set back"
# The leader waits at most 50 ms for its clock to reach a time that the replica has used (engine/src/inputs.c).
MAX_ADVANCE_MICROSECONDS: Final = 45_000
ASK_FOR_TIME: Final = wire.encode(wire.Request(wire.RequestType.QUERY_SQL, (0, f"SELECT {TIME_FUNCTION}()")))
_GRANT: Final = struct.Struct("<3Q2q")


@functools.cache
def ask_for_grant(*, with_time: bool) -> bytes:
    """Return the query that follows BEGIN IMMEDIATE in the same round trip."""
    leaders_time = f"{TIME_FUNCTION}()" if with_time else "NULL"
    sql = f"SELECT {GRANT_FUNCTION}(), {leaders_time}"
    return wire.encode(wire.Request(wire.RequestType.QUERY_SQL, (0, sql), header_flag=wire.FOLLOWS_LOCK))


class Grant(NamedTuple):
    """The state for which the leader has granted the write lock.

    - `term`: the Raft term in which it leads
    - `log_index`: a committed index. No later entry changes this database or the members.
    - `max_pages`: the size at which the database is full
    - `build` and `estimates`: digests of its SQLite build and its query planner statistics (engine/src/digests.h)
    - `clock_offset`: the microseconds from our monotonic clock to its wall clock, or None if it did not report its
      time. The grant took time to arrive, so this is too low until `correct_clock` has advanced it.
    """

    term: int
    log_index: int
    max_pages: int
    build: int
    estimates: int
    clock_offset: int | None

    @classmethod
    def decode(cls, answer: object, leaders_time: object) -> Grant | None:
        """Decode a grant. Return None if the membership is changing, or if the leader uses a later version's format."""
        if not isinstance(answer, bytes) or len(answer) != _GRANT.size:
            return None
        clock_offset = leaders_time - monotonic_microseconds() if isinstance(leaders_time, int) else None
        return cls._make((*_GRANT.unpack(answer), clock_offset))

    def correct_clock(self, asked_at: int, known_skew: int) -> tuple[Grant, int]:
        """Advance the leader's time toward our wall clock, so that 'now' is not before an earlier `time.time()`.

        `asked_at` is the monotonic time of the request. `known_skew` is how far our clock is certainly ahead of the
        leader's. That part of the difference stays, because COMMIT would have to wait for it with the write lock held.
        Returns the corrected grant and the updated skew. All values are microseconds.
        """
        if self.clock_offset is None:
            return self, known_skew
        wall_time = time.clock_gettime_ns(time.CLOCK_REALTIME) // 1000
        now = monotonic_microseconds()
        lag = wall_time - (now + self.clock_offset)
        skew = max(known_skew, lag - (now - asked_at))  # The grant cannot be older than its request.
        advance = min(max(lag - skew, 0), MAX_ADVANCE_MICROSECONDS)
        return self._replace(clock_offset=self.clock_offset + advance), skew


def proven_skew(leaders_time: int, asked_at: int) -> int:
    """Return a lower bound for how far our wall clock is ahead of the leader's, which was read after `asked_at`.

    `asked_at` is a monotonic time. All values are microseconds.
    """
    wall_time = time.clock_gettime_ns(time.CLOCK_REALTIME) // 1000
    return max(0, wall_time - (monotonic_microseconds() - asked_at) - leaders_time)


def monotonic_microseconds() -> int:
    """Return the engine's monotonic time. Unlike `time.monotonic`, it is unaffected by tests that mock the clock."""
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000


class Effect(NamedTuple):
    """The effect of a write on the replica.

    - `digest`: the digest of all changes since the last request
    - `inputs`: the times and random bytes that this write has used (engine/src/inputs.h)
    - `is_undone`: the write violated a constraint and changed nothing. It may still have set the `rowid`.
    """

    digest: int
    inputs: bytes = b""
    is_undone: bool = False
    rowid: int | None = None


class UnsentWrites:
    """The writes and savepoints that have run on the replica, and that the leader has not seen yet."""

    def __init__(self) -> None:
        self.latest_time = 0
        """The latest time used by any statement, including queries. The leader's clock must have reached it."""
        self._writes: list[tuple[str, Sequence[Value]]] = []
        self._inputs = bytearray()
        self._bytes = 0
        self._rows = 0
        self._digest = 0

    def __len__(self) -> int:
        return len(self._writes)

    def has_room_for(self, call: Call) -> bool:
        has_room = len(self) < MAX_WRITES and self._bytes + len(call.request) <= MAX_WRITE_BYTES
        return has_room and self._rows < MAX_ROWS and len(self._inputs) <= MAX_INPUT_BYTES

    def obstacle(self, call: Call) -> str | None:
        """Return why this call cannot be added, or None if it can."""
        if not self.has_room_for(call):
            return f"a write and its parameters exceed {MAX_WRITE_BYTES >> 20} MiB"
        if MARKS in call.sql.lower():  # The commit's own mark may then fail, which only the leader can tell.
            return "a statement modifies the commit mark table"
        _, opening, rest = call.sql.rpartition("/*")
        if opening and "*/" not in rest:  # It would hide the rest of the request, with the check and COMMIT.
            return "a statement may end in an unterminated comment"
        return None

    def add(self, call: Call, effect: Effect, row_count: int) -> None:
        self._rows += row_count
        self._digest = effect.digest
        if not effect.is_undone:
            self._writes.append((call.sql, call.params))
            self._inputs += effect.inputs
            self._bytes += len(call.request)
            return
        # Send only the failure's effect on the counters, which a statement may read after moving to the leader.
        self._writes.append((counters.CLEAR_CHANGES, ()))
        if effect.rowid is not None:
            self._writes.append((f"SELECT 1 WHERE {counters.FUNCTION}(?)", (effect.rowid,)))

    def encode(self, *, commits: bool) -> tuple[str, list[Value]]:
        """Return SQL that repeats the writes and fails unless they make the same changes, along with its parameters.

        The leader stops a request at its first error. Its functions are called in WHERE clauses, because the statements
        must not return rows.
        """
        inputs: list[Value] = [bytes(self._inputs), self.latest_time] if self._inputs or self.latest_time else []
        watch = f"{WATCH_FUNCTION}(?, ?)" if inputs else f"{WATCH_FUNCTION}()"
        writes = "".join(f"{sql}\n;" for sql, _ in self._writes)
        sql = f"SELECT 1 WHERE {watch}; {writes} SELECT 1 WHERE {EXPECT_FUNCTION}(?, {commits:d})"
        values = [value for _, params in self._writes for value in params]
        return sql, [*inputs, *values, self._digest]
