"""Fake connections to one healthy leader, backed by plain SQLite, with faults that the test injects.

They provide the Connection guarantees that a committer relies on. A failed BEGIN does nothing, a batch is atomic, and
an unknown outcome raises Indefinite.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable, Iterator

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Member, Query, Role
from dbaccessor.dqlite.protocol.results import Result, Rows
from dbaccessor.dqlite.protocol.slow_log import SlowLog
from dbaccessor.network.raft_terms import LocalTerms

# The fate of the next batch: None applies it normally, and an error is raised before or after applying it.
Trouble = tuple[str, errors.DbAccessorError] | None
NAME = "controller-0-7"


class SqliteNode:
    """A connector for Database. Each batch consumes one of `troubles`, and is recorded in `batches`."""

    identity = None
    own_name = ""

    def __init__(self, *schema: str) -> None:
        self.sqlite = sqlite3.connect(":memory:", isolation_level=None)
        for statement in schema:
            self.sqlite.execute(statement)
        self.troubles: Iterator[Trouble] = iter(())
        self.batches: list[str] = []
        self.before_batch: Callable[[], None] = lambda: None
        self.hangs = False
        self.silent_nodes: set[str] = set()
        self.report_lag_seconds = 0
        self.stalled_seconds = 0

    async def to_leader(self, *, deadline: float) -> SqliteConnection:
        return SqliteConnection(self)

    def hang_up(self) -> None:
        pass

    async def leader_name(self, *, deadline: float) -> str:
        return NAME

    async def to_member(self, name: str, *, deadline: float) -> SqliteConnection:
        raise errors.NotReady("there is one node only")

    async def to_terms(self, name: str, *, deadline: float) -> LocalTerms:
        raise errors.NotReady("there is one node only")


class SqliteConnection:
    name = NAME
    caller_identity = None
    anchor = None
    anchored_at = 0.0
    expires_at = float("inf")
    on_slow = None  # No response is ever slow.
    waiting = has_timed_out = False
    interruptible = False

    def __init__(self, node: SqliteNode) -> None:
        self.node = node
        self.usable = True
        self.slow_log = SlowLog()

    def close(self) -> None:
        self.usable = False

    async def prepare(self, name: str, *, writes: bool, deadline_seconds: float) -> None:
        self.interruptible = not writes

    async def reset_settings(self, **_):
        pass

    async def set_foreign_keys(self, wanted: bool, *, deadline_seconds: float | None = None) -> None:
        pass

    async def is_in_transaction(self, *, deadline_seconds: float | None = None) -> bool:
        return self.node.sqlite.in_transaction

    async def cluster(self, *, deadline_seconds: float | None = None) -> tuple[Member, ...]:
        return (Member(7, NAME, Role.VOTER),)

    async def query(self, sql: str, params: tuple = (), *, deadline_seconds: float | None = None) -> Rows:
        try:
            cursor = self.node.sqlite.execute(sql, params)
        except sqlite3.OperationalError as error:
            raise errors.Refused(str(error), code=1) from error
        return Rows(tuple(c[0] for c in cursor.description), tuple(cursor.fetchall()))

    async def answer(self, query: Query, *, deadline_seconds: float | None = None) -> Rows:
        return await self.query(query.sql, tuple(query.params))

    async def answer_as_leader(
        self, query: Query, sent: Callable[[], None], **_: object
    ) -> tuple[Result | errors.Refused, tuple[Member, ...]]:
        sent()
        try:
            return Result(None, 0, await self.answer(query)), await self.cluster()
        except errors.Refused as error:
            return error, await self.cluster()

    async def still_leads(self, *, deadline_seconds: float | None = None) -> None:
        pass

    async def execute(self, sql: str, params: tuple = (), *, deadline_seconds: float | None = None) -> Result:
        assert not (self.interruptible and sql == "BEGIN IMMEDIATE"), "an interrupted writer can abort a real node"
        try:
            return Result(0, self.node.sqlite.execute(sql, params).rowcount)
        except sqlite3.OperationalError as error:
            raise errors.NotReady(str(error), code=5) from error

    async def ask(self, *_, changes):
        """Reject the request, which is always a commit mark. As in a full database, transactions go without one."""
        raise errors.Refused("database or disk is full", code=errors.FULL)

    async def run(self, call, *, deadline_seconds=None):
        try:
            cursor = self.node.sqlite.execute(call.sql, call.params)
        except sqlite3.Error as error:
            raise errors.from_failure(error.sqlite_errorcode, str(error), changes=False) from error
        rows = Rows(tuple(column[0] for column in cursor.description or ()), tuple(cursor.fetchall()))
        return Result.of(call.statement, wire.Result(cursor.lastrowid, max(cursor.rowcount, 0)), rows)

    async def group(
        self, write: str, ask: str, argument: str, *, mark_sql: str = "", deadline_seconds: float | None = None
    ) -> tuple[Result, Rows]:
        assert self.usable
        sqlite, node = self.node.sqlite, self.node
        node.batches.append(argument)
        node.before_batch()
        await asyncio.sleep(0)
        if node.hangs:
            await asyncio.Event().wait()
        trouble = next(node.troubles, None)
        if trouble is not None and trouble[0] == "before":
            raise trouble[1]
        await self.execute("BEGIN IMMEDIATE")
        try:
            affected = sqlite.execute(write, (argument,)).rowcount
            rows = await self.query(ask, (argument,))
            sqlite.execute("COMMIT")
        except sqlite3.IntegrityError as error:
            sqlite.execute("ROLLBACK")
            raise errors.ConstraintFailed(str(error), code=19) from error
        if trouble is not None:
            raise trouble[1]
        return Result(0, affected), rows
