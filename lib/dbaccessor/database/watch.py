"""Tells a program of each change to a table, in commit order, on any member.

Triggers append to a log table in the same transaction as the change, so the log is replicated and ordered like the
data. A watcher polls it, because a follower's node cannot be read.
"""

from __future__ import annotations

import asyncio
import collections
import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Literal

from dbaccessor import errors
from dbaccessor.database import retry
from dbaccessor.dqlite.tokens import quoted

if TYPE_CHECKING:
    from dbaccessor.database.database import Database
    from dbaccessor.database.transaction import Transaction

LOG: Final = "schema_change"
KEPT: Final = 100_000
_POLL_SECONDS: Final = 0.05
_OPERATIONS: Final = ("insert", "update", "delete")
# An entry that says: the triggers were made now, so earlier changes to this table may be missing.
_BEGAN: Final = "began"

# `tag` tells an entry from another one with the same number, as after a restore.
_CREATE_LOG: Final = (
    f"CREATE TABLE IF NOT EXISTS {LOG} (seq INTEGER PRIMARY KEY, tag TEXT NOT NULL DEFAULT (hex(randomblob(6))),"
    " name TEXT NOT NULL, operation TEXT NOT NULL, key TEXT)"
)
_TRIGGERS: Final = (
    "SELECT count(*) FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = :table COLLATE NOCASE"
    f" AND name IN (SELECT '{LOG}_' || value || '_' || :table FROM json_each('{json.dumps(_OPERATIONS)}'))"
)
# The entries from a position on. The same statement counts the table's triggers, so that both are of one moment.
_POLL: Final = (
    f"SELECT ({_TRIGGERS}), seq || '-' || tag, name, operation, key FROM {LOG}"
    " WHERE seq >= :seq ORDER BY seq LIMIT 1000"
)


@dataclass(frozen=True)
class Change:
    """`key` is the row's primary key, or its rowid. Pass `position` as `after` to resume behind this change."""

    operation: Literal["insert", "update", "delete"]
    key: tuple[Any, ...]
    position: str


class Watch:
    """An endless asynchronous iterator of changes. `Database.watch` creates it. After NotReady, you can go on with it.

    Raises ChangesMissed if it cannot vouch for having every change.
    """

    def __init__(self, database: Database, table: str, after: str | None, deadline_seconds: float) -> None:
        if after is not None and not after.partition("-")[0].isdecimal():
            raise errors.Refused(f"{after!r} is not the position of a change")
        self._database = database
        self._table = "".join(c.lower() if c.isascii() else c for c in table)  # As SQLite compares names.
        self._position = after
        self._seconds = deadline_seconds
        self._ready: collections.deque[Change] = collections.deque()

    async def start(self) -> str:
        """Begin to record the table's changes if necessary, and return the position from which this watch reads.

        Call this before you read the table, so that no change falls between the read and the watch.
        """
        if self._position is None:
            deadline = asyncio.get_running_loop().time() + self._seconds
            self._position = await retry.run_idempotent(
                lambda: self._database.run(self._install, deadline_seconds=retry.left(deadline)), deadline
            )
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
        values = {"table": self._table, "seq": int(position.partition("-")[0])}
        try:
            found = (await self._database.read(_POLL, values, deadline_seconds=self._seconds)).rows
        except errors.Refused as error:
            if f"no such table: {LOG}" not in str(error):
                raise
            found = ()
        if not found or found[0][1] != position:
            raise self._missed(f"the log no longer has position {position}")
        for _, at, name, operation, key in found[1:]:
            if name == self._table and operation == _BEGAN:
                if self._ready:
                    return True  # Deliver these first. The next poll raises.
                raise self._missed("the table was rebuilt")
            if name == self._table:
                self._ready.append(Change(operation, _decode(key), at))
            self._position = at
        if len(found) == 1 and found[0][0] != len(_OPERATIONS):
            raise self._missed("the table was rebuilt, renamed or dropped")
        return len(found) > 1

    def _missed(self, reason: str) -> errors.ChangesMissed:
        return errors.ChangesMissed(
            f"changes to {self._table} may be missing, because {reason}: start a new watch, and read the table again"
        )

    async def _install(self, tx: Transaction) -> str:
        columns = await tx.query("SELECT name, pk FROM pragma_table_info(?) ORDER BY pk", (self._table,))
        if not columns or self._table == LOG:
            raise errors.Refused(f"there is no table {self._table} that could be watched")
        await tx.execute(_CREATE_LOG)
        if (await tx.query(_TRIGGERS, {"table": self._table})).scalar() != len(_OPERATIONS):
            key = [quoted(name) for name, position in columns if position] or ["rowid"]
            for operation in _OPERATIONS:
                trigger = quoted(f"{LOG}_{operation}_{self._table}")
                await tx.execute(f"DROP TRIGGER IF EXISTS {trigger}")
                await tx.execute(f"CREATE TRIGGER {trigger} {_trigger(self._table, operation, key)}")
            await tx.execute(f"INSERT INTO {LOG} (name, operation) VALUES (?, ?)", (self._table, _BEGAN))
        return str((await tx.query(f"SELECT seq || '-' || tag FROM {LOG} ORDER BY seq DESC LIMIT 1")).scalar())


def _trigger(table: str, operation: str, key: list[str]) -> str:
    """Return a trigger's definition. An update of the key is logged as a delete and an insert."""
    name = "'" + table.replace("'", "''") + "'"
    same_key = " AND ".join(f"old.{column} IS new.{column}" for column in key)

    def log(what: str, row: str, condition: str = "true") -> str:
        # JSON has no blobs, so each value is a pair: whether it is one, and the value or its hexadecimal form.
        is_blob = [(f"typeof({row}.{column}) = 'blob'", f"{row}.{column}") for column in key]
        values = ", ".join(f"{blob}, iif({blob}, hex({value}), {value})" for blob, value in is_blob)
        entry = f"SELECT {name}, '{what}', json_array({values}) WHERE {condition}"
        return f"INSERT INTO {LOG} (name, operation, key) {entry};"

    if operation == "update":
        moved = f"NOT ({same_key})"
        body = log("update", "new", same_key) + log("delete", "old", moved) + log("insert", "new", moved)
    else:
        body = log(operation, "new" if operation == "insert" else "old")
    trim = f"DELETE FROM {LOG} WHERE seq <= (SELECT max(seq) FROM {LOG}) - {KEPT};"
    return f"AFTER {operation.upper()} ON {quoted(table)} BEGIN {body} {trim} END"


def _decode(key: str) -> tuple[Any, ...]:
    flat = json.loads(key)
    return tuple(
        bytes.fromhex(value) if is_blob else value for is_blob, value in zip(flat[::2], flat[1::2], strict=True)
    )
