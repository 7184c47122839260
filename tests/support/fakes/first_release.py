"""The first release's lease handling, running alongside the current version on one SQLite database.

The first release has no heartbeats: each controller renews every row that it holds, and judges a lease by its row
alone. The SQL statements are copied verbatim from that release.
"""

from __future__ import annotations

import asyncio
import json
import secrets
import sqlite3
from collections.abc import Iterable
from typing import Any

from controller.leases import Denied, Key, Responsibility, Token, store
from controller.leases.clock import Clock
from controller.leases.store import Changes, Heartbeat, Row
from controller.leases.timing import Timing
from dbaccessor import errors, schema
from dbaccessor.support import decoding

_COLUMNS = "holder, incarnation, token_epoch, token_count, renewals, duration_ms, since, late"
WRITE = (
    f"INSERT INTO lease (namespace, model, name, {_COLUMNS}, changed)"
    " SELECT j.value->>0, j.value->>1, j.value->>2, j.value->>6, j.value->>7, j.value->>8, j.value->>9,"
    " j.value->>10, j.value->>11, j.value->>12, j.value->>13, (SELECT coalesce(max(changed), 0) + 1 FROM lease)"
    " FROM json_each(?) AS j LEFT JOIN lease AS l"
    " ON l.namespace = j.value->>0 AND l.model = j.value->>1 AND l.name = j.value->>2"
    " WHERE coalesce(l.token_epoch, 0) = j.value->>3 AND coalesce(l.token_count, 0) = j.value->>4"
    " AND coalesce(l.renewals, 0) = j.value->>5"
    " ON CONFLICT (namespace, model, name) DO UPDATE SET holder = excluded.holder,"
    " incarnation = excluded.incarnation, token_epoch = excluded.token_epoch, token_count = excluded.token_count,"
    " renewals = excluded.renewals, duration_ms = excluded.duration_ms, since = excluded.since, late = excluded.late,"
    " changed = excluded.changed"
)
ASK = (
    "SELECT j.key, l.holder, l.incarnation, l.token_epoch, l.token_count, l.renewals, l.duration_ms, l.since,"
    " l.late FROM json_each(?) AS j JOIN lease AS l"
    " ON l.namespace = j.value->>0 AND l.model = j.value->>1 AND l.name = j.value->>2"
)
CHANGES = (
    "SELECT coalesce(max(changed), 0) AS mark, json_group_array(json_array(namespace, model, name, holder,"
    " incarnation, token_epoch, token_count, renewals, duration_ms, since, late)) AS leases"
    " FROM (SELECT * FROM lease WHERE changed >= ? ORDER BY changed)"
)


class SqlTable:
    """The equivalent of lease_table.Table, using the SQL of both the current version and the first release."""

    def __init__(self, patches: Iterable[schema.Patch]) -> None:
        self.sqlite = sqlite3.connect(":memory:", isolation_level=None)
        for patch in patches:
            for statement in patch.statements:
                self.sqlite.execute(statement)
        self.history: list[Row] = []

    def move(self, seen: Row | None, new: Row) -> Row | None:
        return self._row(new.key, self._change(store.MOVES.write, store.MOVES.ask, store.request(seen, new)))

    def beat(self, seen: int, new: Heartbeat) -> int:
        return int(self._change(store.BEATS.write, store.BEATS.ask, (new.incarnation, seen, new.beats, new.late))[0])

    def free_all(self, incarnation: str, since: int, but: Iterable[Key]) -> int:
        return self.sqlite.execute(store.FREE_ALL, (since, incarnation, json.dumps([*but]))).rowcount

    def changes(self, mark: int) -> Changes:
        now, heartbeats, leases = self.sqlite.execute(store.CHANGES, (mark,)).fetchone()
        rows = tuple(store._row(Key(*row[:3]), row[3:]) for row in json.loads(leases))
        beats = tuple(decoding.from_json(heartbeats, list[Heartbeat]))
        return Changes(rows, now, complete=not mark, heartbeats=beats)

    def move_as_before(self, seen: Row | None, new: Row) -> Row | None:
        return self._row(new.key, self._change(WRITE, ASK, store.request(seen, new)[:14]))

    def rows_as_before(self) -> tuple[Row, ...]:
        leases = json.loads(self.sqlite.execute(CHANGES, (0,)).fetchone()[1])
        return tuple(store._row(Key(*row[:3]), row[3:]) for row in leases)

    def _change(self, write: str, ask: str, request: tuple[object, ...]) -> tuple[Any, ...]:
        argument = json.dumps([request])
        self.sqlite.execute(write, (argument,))
        found: tuple[Any, ...] = self.sqlite.execute(ask, (argument,)).fetchone()
        return found[1:]

    def _row(self, key: Key, values: tuple[Any, ...]) -> Row:
        self.history.append(store._row(key, values))
        return self.history[-1]


class FormerManager:
    """The subset of a lease manager that the fault tests use. `way` is its possibly lossy access to the table."""

    def __init__(self, way: Any, holder: str, timing: Timing, clock: Clock) -> None:
        self._way = way
        self._holder = holder
        self._timing = timing
        self._clock = clock
        self._incarnation = secrets.token_hex(8)
        self._seen: dict[Key, tuple[Row, float]] = {}
        self._held: dict[Key, tuple[Row, Responsibility]] = {}
        self._tried = 0

    async def run(self) -> None:
        """Renew each held row once a second. A lease that is released or lost is left to expire."""
        while True:
            await asyncio.gather(*map(self._renew, list(self._held)))
            await asyncio.sleep(self._timing.renew_seconds(self._timing.duration_seconds))

    async def wait_until_free(self, key: Key) -> None:
        while True:
            try:
                await self._poll()
                if self._may_claim(key):
                    return
            except errors.DbAccessorError:
                pass
            await asyncio.sleep(self._timing.poll_seconds)

    async def claim(self, key: Key, duration_seconds: float) -> Responsibility:
        await self._poll()
        row = self._seen[key][0] if key in self._seen else None
        if row is not None and not self._may_claim(key):
            raise Denied(key, row.holder)
        token = Token(0, 1 if row is None else row.token.count + 1)
        new = self._new(key, row, token, int(1000 * duration_seconds))
        sent = self._clock.boottime()
        now = await self._way.move_as_before(row, new, deadline_seconds=1.0)
        if now is None or not now.is_unchanged_from(new):
            raise errors.NotReady("another one was faster")
        mine = Responsibility(key, token, self._holder, self._incarnation, self._clock.boottime)
        self._hold(mine, new, sent)
        if not mine.seconds_left:
            raise errors.NotReady("the answer came after the lease had run out")
        self._held[key] = new, mine
        return mine

    def give_up(self, responsibility: Responsibility) -> None:
        responsibility.end("it was given up")

    async def _renew(self, key: Key) -> None:
        row, mine = self._held[key]
        if not mine.seconds_left:
            mine.end("it is over")
            del self._held[key]
            return
        new = self._new(key, row, row.token, row.duration_ms)
        sent = self._clock.boottime()
        try:
            now = await self._way.move_as_before(row, new, deadline_seconds=1.0)
        except errors.DbAccessorError:
            return
        if now is None or not now.is_same_claim(row):
            mine.end("another one has taken over")
        elif now.is_unchanged_from(new) and self._held.get(key) == (row, mine):
            self._hold(mine, new, sent)
        if key in self._held and now is not None and now.is_same_claim(row):
            self._held[key] = now, mine

    def _new(self, key: Key, seen: Row | None, token: Token, duration_ms: int) -> Row:
        self._tried = max(0 if seen is None else seen.renewals, self._tried) + 1
        return Row(key, self._holder, self._incarnation, token, self._tried, duration_ms, 0)

    def _hold(self, mine: Responsibility, row: Row, sent: float) -> None:
        over_at = sent + row.duration_seconds - self._timing.margin_seconds(row.duration_seconds)
        mine.hold_until(lambda: over_at)

    async def _poll(self) -> None:
        for row in await self._way.rows_as_before(deadline_seconds=1.0):
            if row.key not in self._seen or not row.is_unchanged_from(self._seen[row.key][0]):
                self._seen[row.key] = row, self._clock.monotonic()

    def _may_claim(self, key: Key) -> bool:
        if key not in self._seen:
            return True
        row, since = self._seen[key]
        return (
            row.free or row.incarnation == self._incarnation or since + row.duration_seconds <= self._clock.monotonic()
        )
