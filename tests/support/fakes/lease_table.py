"""In-memory lease tables that implement the contract of controller.leases.store without a database.

`Table` is the state that several stores share. A `MemoryStore` is one controller's access to it, with faults that the
test injects. It passes the same checks as the real store (lease_contract.py).
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable, Collection, Iterator

from controller.leases.lease import Key
from controller.leases.store import Changes, Heartbeat, Row, request
from dbaccessor import errors

# The fate of the next change: None applies it normally, and an error is raised before or after applying it.
Trouble = tuple[str, errors.DbAccessorError] | None


class Table:
    """Rows by key, each with the number of the change that wrote it, and the history of all states.

    `heartbeats` holds the current heartbeats by incarnation, and `beats` every heartbeat so far.
    """

    def __init__(self) -> None:
        self.rows: dict[Key, tuple[Row, int]] = {}
        self.changed = 0
        self.history: list[Row] = []
        self.heartbeats: dict[str, Heartbeat] = {}
        self.beats: list[Heartbeat] = []

    def move(self, seen: Row | None, new: Row) -> Row | None:
        _, _, _, epoch, count, renewals, *_, beats = request(seen, new)
        row = self._with_beats(self.rows[new.key][0]) if new.key in self.rows else None
        now = (0, 0, 0) if row is None else (row.token.epoch, row.token.count, row.renewals)
        if now == (epoch, count, renewals) and (row is None or beats in (None, row.beats)):
            self.changed += 1
            self.rows[new.key] = (new, self.changed)
            self.history.append(new)
            return self._with_beats(new)
        return row

    def _with_beats(self, row: Row) -> Row:
        heartbeat = self.heartbeats.get(row.incarnation)
        return dataclasses.replace(row, beats=0 if heartbeat is None else heartbeat.beats)

    def beat(self, seen: int, new: Heartbeat) -> int:
        now = self.heartbeats.get(new.incarnation)
        if seen != (0 if now is None else now.beats):
            return 0 if now is None else now.beats
        self.heartbeats[new.incarnation] = new
        self.beats.append(new)
        return new.beats

    def free_all(self, incarnation: str, since: int, but: Collection[Key]) -> int:
        held = [row for row, _ in self.rows.values() if row.incarnation == incarnation and row.key not in but]
        for row in held:
            freed = dataclasses.replace(row, holder="", incarnation="", renewals=row.renewals + 1, since=since, late=0)
            self.rows[row.key] = (freed, self.changed + 1)
            self.history.append(freed)
        self.changed += bool(held)
        return len(held)

    def changes(self, mark: int) -> Changes:
        now = max((changed for _, changed in self.rows.values()), default=0)
        if now < mark:
            return self.changes(0)
        found = sorted((changed, row.key, row) for row, changed in self.rows.values() if changed > mark)
        heartbeats = tuple(self.heartbeats.values())
        return Changes(tuple(row for _, _, row in found), now, complete=not mark, heartbeats=heartbeats)


class MemoryStore:
    """One controller's access to the table.

    `seconds` is the latency of each response. While `cut` is set, requests get no response. While `deaf` is set, they
    take effect but the response is lost. Requests made before `silent_until`, on the loop's clock, never get a
    response.
    """

    def __init__(self, table: Table, seconds: float = 0.0) -> None:
        self.table = table
        self.seconds = seconds
        self.cut = False
        self.deaf = False
        self.silent_until = 0.0
        self.troubles: Iterator[Trouble] = iter(())
        self.asked = 0

    async def move(self, seen: Row | None, new: Row, *, deadline_seconds: float) -> Row | None:
        request(seen, new)
        return await self._change(lambda: self.table.move(seen, new), deadline_seconds)

    async def beat(self, seen: int, new: Heartbeat, *, deadline_seconds: float) -> int:
        return await self._change(lambda: self.table.beat(seen, new), deadline_seconds)

    async def free_all(self, incarnation: str, since: int, but: Collection[Key], *, deadline_seconds: float) -> int:
        return await self._change(lambda: self.table.free_all(incarnation, since, but), deadline_seconds)

    async def _change[T](self, what: Callable[[], T], deadline_seconds: float) -> T:
        self.asked += 1
        await self._travel(deadline_seconds)
        trouble = next(self.troubles, None)
        if trouble is not None and trouble[0] == "before":
            raise trouble[1]
        said = what()
        if self.deaf:
            await asyncio.sleep(deadline_seconds)
            raise errors.Indefinite("no answer came", code=0)
        if trouble is not None:
            raise trouble[1]
        return said

    async def changes(self, mark: int, *, deadline_seconds: float) -> Changes:
        await self._travel(deadline_seconds)
        if self.deaf:
            await asyncio.sleep(deadline_seconds)
            raise errors.NotReady("no answer came")
        return self.table.changes(mark)

    async def _travel(self, deadline_seconds: float) -> None:
        if self.cut or asyncio.get_running_loop().time() < self.silent_until:
            await asyncio.sleep(deadline_seconds)
            raise errors.NotReady("no leader could be reached")
        await asyncio.sleep(self.seconds)
