"""Reports each change to a table, in commit order, on any member.

Triggers append to a log (`changelog`) in the same transaction as the change, so the log is replicated and ordered like
the data. A watcher polls it, because a follower's node cannot be read.
"""

from __future__ import annotations

import asyncio
import collections
import functools
import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, Protocol

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio import changelog
from dbaccessor.client.aio.changelog import LOG as LOG
from dbaccessor.client.aio.changelog import Triggers
from dbaccessor.client.aio.transaction import Transaction
from dbaccessor.sql.parameters import Parameters
from dbaccessor.sql.rows import Rows

_POLL_SECONDS: Final = 0.05
_POLL_ENTRIES: Final = 1000
# Finds user-defined objects whose names conflict with those that the watch needs.
_NAME_CONFLICTS: Final = (
    "SELECT type, name FROM sqlite_schema WHERE name COLLATE NOCASE IN (SELECT value FROM json_each(:names)) AND CASE"
    f" WHEN name = '{LOG}' COLLATE NOCASE THEN type <> 'trigger' AND sql IS NOT :create"
    f" WHEN type = 'trigger' THEN NOT instr(sql, :append) ELSE type = 'index' AND tbl_name <> '{LOG}' END"
)


@dataclass(frozen=True)
class Change:
    """One change to a row of a watched table.

    `key` is the row's primary key, or its rowid. Pass `position` as `after` to resume after this change.
    """

    operation: Literal["insert", "update", "delete"]
    key: tuple[Any, ...]
    position: str


class _Database(Protocol):
    """The subset of `Database` that a watch uses."""

    async def read(self, sql: str, params: Parameters = (), *, deadline_seconds: float) -> Rows: ...
    async def run[T](self, fn: Callable[[Transaction], Awaitable[T]], *, deadline_seconds: float) -> T: ...


class Watch:
    """An endless asynchronous iterator of changes, created by `Database.watch`. It remains usable after NotReady.

    Raises ChangesMissed if it cannot guarantee that it has seen every change.
    """

    def __init__(self, database: _Database, table: str, after: str | None, deadline_seconds: float) -> None:
        if after is not None and not after.partition("-")[0].isdecimal():
            raise errors.Refused(f"{after!r} is not a valid change position")
        self._database = database
        self._table = "".join(c.lower() if c.isascii() else c for c in table)  # As SQLite compares names.
        self._state_sql = changelog.state_query(self._table)
        self._position = after
        self._deadline_seconds = deadline_seconds
        self._has_renewed = False
        self._ready: collections.deque[Change] = collections.deque()

    async def start(self) -> str:
        """Start recording the table's changes if necessary, and return the position from which this watch reads.

        Call this before you read the table, so that no change falls between the read and the watch.
        """
        if self._position is None:
            self._position = await self._renew()
        return self._position

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Change:
        while not self._ready:
            if not await self._poll(await self.start()):
                await asyncio.sleep(_POLL_SECONDS)
        return self._ready.popleft()

    async def _poll(self, position: str) -> bool:
        """Read the entries after `position`. Return whether there were any."""
        triggers, entries = await self._read(position)
        # A watch of 0.11.0 restores its own triggers, so replacing them more than once would never end.
        if triggers in (Triggers.OUTDATED, Triggers.SLOW) or (triggers is Triggers.PREVIOUS and not self._has_renewed):
            await self._renew()
        for entry_position, name, operation, key in entries:
            if problem := self._enqueue(entry_position, name, operation, key):
                if self._ready:
                    return True  # Deliver these first. The next poll raises.
                raise self._missed(problem)
            self._position = entry_position
        if triggers is Triggers.BROKEN and not self._ready and len(entries) < _POLL_ENTRIES:
            raise self._missed("the table was rebuilt, renamed, dropped or restored, or its triggers were changed")
        return bool(entries)

    async def _read(self, position: str) -> tuple[Triggers, Sequence[tuple[Any, ...]]]:
        """Return the state of the triggers and the entries after `position`, both from the same snapshot."""
        sql = (
            f"SELECT iif(seq = ?1, ({self._state_sql}), NULL) AS state, seq || '-' || tag, name, operation, key"
            f" FROM {LOG} WHERE seq >= ?1 ORDER BY seq LIMIT {1 + _POLL_ENTRIES}"
        )
        read = functools.partial(self._database.read, deadline_seconds=self._deadline_seconds)
        try:
            rows = (await read(sql, (int(position.partition("-")[0]),))).rows
        except errors.Refused as error:
            if "no such " not in str(error):
                raise
            rows = ()
        if not rows or rows[0][1] != position:
            await self._check_names(read)
            raise self._missed(f"the change log no longer contains position {position}")
        return changelog.judge(self._table, rows[0][0]), [row[1:] for row in rows[1:]]

    def _enqueue(self, position: str, name: str, operation: Any, key: str) -> str | None:
        """Queue the entry if it is a change to our table. If it shows that changes may be missing, return why."""
        if (name, operation, key) == (LOG, changelog.DOUBT, self._table):
            return "another trigger ran before the watch's, or the table was rebuilt"
        if (name, operation, key) == (LOG, changelog.REPLACE_DOUBT, self._table):
            return "REPLACE may have deleted a row while the leader or the table's triggers were those of 0.11.0"
        if name != self._table:
            return None
        if operation == changelog.BEGAN:
            return "the table was rebuilt"
        if (values := changelog.decode(key)) is None:
            return "a trigger created by version 0.3.0 recorded an inexact key"
        self._ready.append(Change(operation, values, position))
        return None

    def _missed(self, reason: str) -> errors.ChangesMissed:
        return errors.ChangesMissed(
            f"changes to {self._table} may have been missed because {reason}: start a new watch and reread the table"
        )

    async def _renew(self) -> str:
        deadline = asyncio.get_running_loop().time() + self._deadline_seconds
        position = await retry.run_idempotent(
            lambda: self._database.run(self._install, deadline_seconds=retry.left(deadline)), deadline
        )
        self._has_renewed = True
        return position

    async def _install(self, tx: Transaction) -> str:
        """Make the table's triggers current, and return the log's last position."""
        await self._check_names(tx.query)
        table = await self._describe(tx)
        triggers = changelog.judge(self._table, (await tx.query(self._state_sql)).scalar())
        if not await tx.query("SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?", (LOG,)):
            await tx.execute(changelog.CREATE)
            triggers = Triggers.BROKEN
        if triggers is Triggers.PREVIOUS and not (await tx.query(f"SELECT {changelog.REPORTS_REPLACE}")).scalar():
            triggers = Triggers.CURRENT
        if triggers is not Triggers.CURRENT:
            for sql in changelog.renewal(table, triggers):
                await tx.execute(sql)
        last_position_sql = f"SELECT seq || '-' || tag FROM {LOG} WHERE seq > 0 ORDER BY seq DESC LIMIT 1"
        if triggers is Triggers.BROKEN or not await tx.query(last_position_sql):
            await tx.execute(f"{changelog.APPEND} VALUES (?, ?, NULL)", (self._table, changelog.BEGAN))
        return str((await tx.query(last_position_sql)).scalar())

    async def _describe(self, tx: Transaction) -> changelog.Table:
        columns = (await tx.query(changelog.COLUMNS, {"table": self._table})).rows
        if not columns or self._table == LOG:
            raise errors.Refused(f"table {self._table} does not exist or cannot be watched")
        table = changelog.Table.parse(self._table, columns)
        if not table.key:
            raise errors.Refused(f"the columns of {self._table} hide its rowid: give the table a primary key")
        return table

    async def _check_names(self, query: Callable[[str, Parameters], Awaitable[Rows]]) -> None:
        names = json.dumps([LOG, changelog.mark(self._table), *changelog.trigger_names(self._table)])
        values = {"names": names, "create": changelog.CREATE, "append": changelog.APPEND}
        if (conflict := (await query(_NAME_CONFLICTS, values)).first()) is not None:
            raise errors.Refused(
                f"cannot start the watch because it needs the name of your {conflict[0]} {conflict[1]}: rename yours"
            )
