"""The `lease` and `heartbeat` tables, and the statements that change them.

Each process that holds leases has one row in `heartbeat`, and renews all of its leases by increasing the number in that
row. One statement does this, a second claims and frees leases, and a third frees all of a process's leases when it
exits.

Each request is a compare-and-swap. It contains the state in which the sender last saw the row, with zeros for a missing
row, and has no effect if the row has changed since. A claim of another process's lease also contains that process's
heartbeat number, so a single new heartbeat makes the claim fail. The response contains the row as it is after the
request, whether or not it was changed. The numbers in a row only increase and the row never returns to an earlier
state, so a repeated request changes the row at most once.

A freed lease keeps its row, without a holder. The row retains the token, so that the next holder gets a higher one.
Only the pruner deletes rows: the leases of deleted models, and the heartbeats of processes that no lease refers to.

The `changed` column holds the number of the batch that last changed the lease, so that a controller can request all
changes since the last batch it saw.
"""

from __future__ import annotations

import functools
from collections.abc import Collection
from dataclasses import dataclass, field
from importlib import resources
from typing import Any, Final, NamedTuple

import msgspec

from controller.leases.lease import Key, Token
from controller.transactor import run_idempotent
from dbaccessor import errors, schema
from dbaccessor.client.aio.batch_writer import UnmarkedBatch
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.support import decoding

# Leases have their own database, because a heartbeat must never wait for a writer to another table. The cost is
# that a worker's transaction cannot read its lease, which is why `controller.leases.fence` is needed.
DATABASE: Final = "leases"

_COLUMNS = "holder, incarnation, token_epoch, token_count, renewals, duration_ms, since, late"

# Claims or frees leases. Each request is an array: 0-2 the key; 3-5 the expected epoch, count and renewals; 6-13 the
# new columns; 14 the expected number of the holder's heartbeat, or null for any number.
MOVES: Final = UnmarkedBatch(
    write=f"INSERT INTO lease (namespace, model, name, {_COLUMNS}, changed)"
    " SELECT j.value->>0, j.value->>1, j.value->>2, j.value->>6, j.value->>7, j.value->>8, j.value->>9,"
    " j.value->>10, j.value->>11, j.value->>12, j.value->>13, (SELECT coalesce(max(changed), 0) + 1 FROM lease)"
    " FROM json_each(?) AS j LEFT JOIN lease AS l"
    " ON l.namespace = j.value->>0 AND l.model = j.value->>1 AND l.name = j.value->>2"
    " LEFT JOIN heartbeat AS h ON h.incarnation = l.incarnation"
    " WHERE coalesce(l.token_epoch, 0) = j.value->>3 AND coalesce(l.token_count, 0) = j.value->>4"
    " AND coalesce(l.renewals, 0) = j.value->>5 AND coalesce(h.beats, 0) = coalesce(j.value->>14, h.beats, 0)"
    " ON CONFLICT (namespace, model, name) DO UPDATE SET holder = excluded.holder,"
    " incarnation = excluded.incarnation, token_epoch = excluded.token_epoch, token_count = excluded.token_count,"
    " renewals = excluded.renewals, duration_ms = excluded.duration_ms, since = excluded.since, late = excluded.late,"
    " changed = excluded.changed",
    ask="SELECT j.key, l.holder, l.incarnation, l.token_epoch, l.token_count, l.renewals, l.duration_ms, l.since,"
    " l.late, coalesce(h.beats, 0) FROM json_each(?) AS j JOIN lease AS l"
    " ON l.namespace = j.value->>0 AND l.model = j.value->>1 AND l.name = j.value->>2"
    " LEFT JOIN heartbeat AS h ON h.incarnation = l.incarnation",
    key_width=3,
    rising=True,
)

# Writes heartbeats. Each request is an array: incarnation, expected `beats`, new `beats`, count of late heartbeats.
# Reusing the rowid updates the row in place, which writes one page and leaves the index untouched.
BEATS: Final = UnmarkedBatch(
    write="INSERT OR REPLACE INTO heartbeat (rowid, incarnation, beats, late)"
    " SELECT h.rowid, j.value->>0, j.value->>2, j.value->>3"
    " FROM json_each(?) AS j LEFT JOIN heartbeat AS h ON h.incarnation = j.value->>0"
    " WHERE coalesce(h.beats, 0) = j.value->>1"
    " ON CONFLICT (rowid) DO UPDATE SET beats = excluded.beats, late = excluded.late",
    ask="SELECT j.key, h.beats FROM json_each(?) AS j JOIN heartbeat AS h ON h.incarnation = j.value->>0",
    rising=True,
)

# The result is a single row of JSON instead of one row per lease. Dqlite sends a result with many rows in several
# parts, and cannot checkpoint the database until it has sent the last part. On a busy machine, a few such readers would
# prevent every checkpoint, and the write-ahead log would keep growing.
CHANGES: Final = (
    "SELECT (SELECT coalesce(max(changed), 0) FROM lease) AS mark,"
    " (SELECT json_group_array(json_array(incarnation, beats, late)) FROM heartbeat) AS heartbeats,"
    " json_group_array(json_array(namespace, model, name, holder,"
    " incarnation, token_epoch, token_count, renewals, duration_ms, since, late)) AS leases"
    " FROM (SELECT * FROM lease WHERE changed > ? ORDER BY changed)"
)

# Frees the leases of a process, except those in a list. Parameters: the current time, its incarnation, the list.
FREE_ALL: Final = (
    "UPDATE lease SET holder = '', incarnation = '', renewals = renewals + 1, since = ?, late = 0,"
    " changed = (SELECT max(changed) + 1 FROM lease) WHERE incarnation = ?"
    " AND (namespace, model, name) NOT IN (SELECT value->>0, value->>1, value->>2 FROM json_each(?))"
)

_LeaseValues = tuple[str, str, str, str, str, int, int, int, int, int, int]


class Heartbeat(NamedTuple):
    """One row of `heartbeat`. `late` counts the late heartbeats, only for reports."""

    incarnation: str
    beats: int
    late: int


@dataclass(frozen=True)
class Row:
    """One row of `lease`. `holder` is "" if the lease is free.

    `since` is the Unix time at which the lease was claimed or freed, by the holder's wall clock. `late` counts the late
    renewals of a holder that runs the first release; later releases count them in `Heartbeat.late`. `since` and `late`
    are only for reports. `beats` is the number of the holder's heartbeat when the row was read, 0 if it has none.
    """

    key: Key
    holder: str
    incarnation: str
    token: Token
    renewals: int
    duration_ms: int
    since: int
    late: int = 0
    beats: int = field(default=0, compare=False)

    @property
    def free(self) -> bool:
        return not self.holder

    @property
    def duration_seconds(self) -> float:
        return self.duration_ms / 1000

    def is_same_claim(self, other: Row) -> bool:
        """Return whether both rows come from the same claim: the same process and the same token."""
        return (self.incarnation, self.token) == (other.incarnation, other.token)

    def is_unchanged_from(self, other: Row) -> bool:
        """Return whether the row is unchanged from `other`: the same claim and the same number of renewals."""
        return self.is_same_claim(other) and self.renewals == other.renewals


@dataclass(frozen=True)
class Changes:
    """The result of one poll: the changed leases, in the order of their changes, and all heartbeats.

    `mark` is the highest value of the `changed` column; pass it to the next poll. If `complete`, `rows` is the whole
    table.
    """

    rows: tuple[Row, ...]
    mark: int
    complete: bool
    heartbeats: tuple[Heartbeat, ...] = ()


class LeaseStore:
    """Access to the tables in the `leases` database. All operations are linearizable."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._moves = database.group_commit(MOVES)
        # Heartbeats have their own queue and connection, because they must not wait behind hundreds of claims.
        self._beats = database.group_commit(BEATS)

    async def move(self, seen: Row | None, new: Row, *, deadline_seconds: float) -> Row | None:
        """Change the row to `new` if it is still in the state `seen`. Return the row as it is afterwards.

        `new.renewals` must be higher than that of `seen`. Raises Refused; NotReady if nothing was changed; Indefinite
        if the change may have been made, or may still be made.
        """
        row = await self._moves.submit(*request(seen, new), deadline_seconds=deadline_seconds)
        return None if row is None else _row(new.key, row)

    async def beat(self, seen: int, new: Heartbeat, *, deadline_seconds: float) -> int:
        """Change the heartbeat to `new` if its number is still `seen`. Return its number as it is afterwards.

        The number is 0 if there is no heartbeat row. Raises the same errors as `move`.
        """
        row = await self._beats.submit(new.incarnation, seen, new.beats, new.late, deadline_seconds=deadline_seconds)
        return 0 if row is None else int(row[0])

    async def free_all(self, incarnation: str, since: int, but: Collection[Key], *, deadline_seconds: float) -> int:
        """Free all leases of this process, except those in `but`. Return how many. Raises the errors of `move`."""
        excluded_keys = msgspec.json.encode([tuple(key) for key in but]).decode()

        async def free(tx: Transaction) -> int:
            return (await tx.execute(FREE_ALL, (since, incarnation, excluded_keys))).rows_affected

        return await run_idempotent(self._database, free, deadline_seconds)

    async def changes(self, mark: int, *, deadline_seconds: float) -> Changes:
        """Return the leases changed since `mark` (an earlier `Changes.mark`), or all of them for 0. Raises NotReady."""
        result = await self._database.read(CHANGES, (mark,), deadline_seconds=deadline_seconds)
        latest_mark, heartbeats, leases = result.rows[0]
        if latest_mark < mark:  # The mark has gone backwards, so a backup was restored. Reread all leases.
            return await self.changes(0, deadline_seconds=deadline_seconds)
        rows = tuple(_row(Key(*row[:3]), row[3:]) for row in decoding.from_json(str(leases), list[_LeaseValues]))
        beats = tuple(decoding.from_json(str(heartbeats), list[Heartbeat]))
        return Changes(rows, latest_mark, complete=not mark, heartbeats=beats)


def request(seen: Row | None, new: Row) -> tuple[int | str | None, ...]:
    """Return the values of a request for MOVES. Raises Refused if `new` is not later than `seen`."""
    before = (0, 0, 0) if seen is None else (seen.token.epoch, seen.token.count, seen.renewals)
    if new.renewals <= before[2] or new.token < Token(*before[:2]):
        raise errors.Refused(f"{new.key}: token {new.token} with {new.renewals} renewals is not later than {before}")
    after = (new.token.epoch, new.token.count, new.renewals, new.duration_ms, new.since, new.late)
    # A takeover must fail if the holder has sent a new heartbeat. Other requests skip this check (None).
    beats = None if seen is None or new.free or new.incarnation == seen.incarnation else seen.beats
    return (new.key.namespace, new.key.model, new.key.name, *before, new.holder, new.incarnation, *after, beats)


@functools.cache
def patches() -> tuple[schema.Patch, ...]:
    return schema.load(resources.files("controller.leases") / "schema")


def _row(key: Key, values: tuple[Any, ...]) -> Row:
    epoch, count, renewals, duration_ms, since, late, *beats = values[2:]
    return Row(key, str(values[0]), str(values[1]), Token(epoch, count), renewals, duration_ms, since, late, *beats)
