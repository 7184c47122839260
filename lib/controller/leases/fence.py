"""Fencing: only the latest holder of a lease can write to a database, even if a former holder is still trying to.

Each database has a `fence` table, which records the highest token used in that database for each lease. A new holder
starts by writing its own token there, which is called raising the fence. Every transaction under the lease checks that
the table still contains the holder's token. Dqlite serializes write transactions, so a former holder's transaction
either commits before the fence is raised, and is visible to the new holder, or sees the new token and changes nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Protocol

from controller.engine.manifold import Missing
from controller.leases.lease import Fenced, Key, Token
from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Consistency, Database, Transaction
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.sql.parameters import Parameters

TABLE = "fence"

_CREATE_TABLE = (
    "CREATE TABLE IF NOT EXISTS fence (name TEXT NOT NULL PRIMARY KEY, holder TEXT NOT NULL,"
    " incarnation TEXT NOT NULL, epoch INTEGER NOT NULL, count INTEGER NOT NULL)"
)
_RAISE = (
    "INSERT INTO fence (name, holder, incarnation, epoch, count) VALUES (?, ?, ?, ?, ?) ON CONFLICT (name) DO UPDATE"
    " SET holder = excluded.holder, incarnation = excluded.incarnation, epoch = excluded.epoch, count = excluded.count"
)
_SELECT = "SELECT holder, incarnation, epoch, count FROM fence WHERE name = ?"


class Holding(Protocol):
    """The part of `Responsibility` that a fence uses."""

    key: Key
    token: Token
    holder: str
    incarnation: str

    def check(self) -> None: ...

    def end(self, why: str) -> None: ...


class FencedDatabase:
    """A database that a worker can use only while its controller holds a lease.

    The first `run` or `read` writes the lease's token into the `fence` table, which locks out former holders. Both
    methods raise the errors of Database, and

    - Lost if the lease has ended. The worker must stop.
    - Fenced if a later holder has written its own token, or the database was emptied or restored. Nothing was done.
    - Missing after `close`. The dependency engine then stops the worker without an error.
    """

    def __init__(self, database: Database, holding: Holding) -> None:
        self._database = database
        self._responsibility = holding
        self._raised = False
        self._raising = asyncio.Lock()
        self._closed = False

    def close(self) -> None:
        """Reject any further use of this database, because a worker under the lease is about to delete it.

        Deleting the database also removes the `fence` table. Without `close`, another worker that shares the lease
        would find the token missing and end the lease.
        """
        self._closed = True

    async def run[T](
        self,
        fn: Callable[[Transaction], Awaitable[T]],
        *,
        read_only: bool = False,
        foreign_keys: bool = True,
        deadline_seconds: float = 10,
    ) -> T:
        """Run a transaction like Database.run, and check the fence in it."""
        deadline = asyncio.get_running_loop().time() + deadline_seconds
        await self._raise_fence(deadline)

        async def fenced(tx: Transaction) -> T:
            self._responsibility.check()
            await self._check_fence(tx)
            result = await fn(tx)
            self._responsibility.check()
            return result

        return await self._run_or_end_lease(fenced, deadline, read_only=read_only, foreign_keys=foreign_keys)

    async def read(self, sql: str, params: Parameters = (), *, deadline_seconds: float = 10) -> Rows:
        """Read like Database.read, in a transaction that checks the fence."""

        async def query(tx: Transaction) -> Rows:
            return await tx.query(sql, params)

        return await self.run(query, read_only=True, deadline_seconds=deadline_seconds)

    async def peek(
        self, sql: str, params: Parameters = (), *, consistency: Consistency = "leader", deadline_seconds: float = 5
    ) -> Rows:
        """Read without checking the fence. Use this only to watch for changes: it is cheap, but may be stale."""
        return await self._database.read(sql, params, consistency=consistency, deadline_seconds=deadline_seconds)

    async def vacuum(self, *, deadline_seconds: float = 10) -> None:
        """Run VACUUM. It changes no data, so it needs no fence."""
        self._responsibility.check()
        self._check_open()
        await self._database.execute("VACUUM", deadline_seconds=deadline_seconds)

    async def _raise_fence(self, deadline: float) -> None:
        self._responsibility.check()
        self._check_open()
        if self._raised:
            return
        async with self._raising:
            if not self._raised:
                await retry.run_idempotent(lambda: self._run_or_end_lease(self._write_fence, deadline), deadline)
                self._raised = True

    async def _write_fence(self, tx: Transaction) -> None:
        self._responsibility.check()
        holding = self._responsibility
        name = str(self._responsibility.key)
        await tx.execute(_CREATE_TABLE)
        fence = await _read_fence(tx, name)
        if fence is not None and fence[1] >= holding.token:
            self._check_token(fence)
            return
        await tx.execute(_RAISE, (name, holding.holder, holding.incarnation, holding.token.epoch, holding.token.count))

    async def _check_fence(self, tx: Transaction) -> None:
        try:
            self._check_token(await _read_fence(tx, str(self._responsibility.key)))
        except errors.Refused as error:
            if "no such table" not in str(error):
                raise
            self._check_token(None)

    def _check_token(self, fence: tuple[str, Token, str] | None) -> None:
        holding = self._responsibility
        if fence is None:
            self._check_open()  # If `close` was called meanwhile, the deletion is intended: raise Missing instead.
            raise Fenced(
                f"the fence for {holding.key} no longer exists: database {self._database.name} was emptied or restored"
            )
        incarnation, token, holder = fence
        if (incarnation, token) != (holding.incarnation, holding.token):
            raise Fenced(f"the fence for {holding.key} has token {token} from controller {holder}, not {holding.token}")

    def _check_open(self) -> None:
        if self._closed:
            raise Missing(f"the database {self._database.name} is being deleted")

    async def _run_or_end_lease[T](
        self, fn: Callable[[Transaction], Awaitable[T]], deadline: float, **options: bool
    ) -> T:
        try:
            return await self._database.run(fn, deadline_seconds=retry.left(deadline), **options)
        except Fenced as error:
            self._responsibility.end(str(error))
            raise


async def _read_fence(tx: Transaction, name: str) -> tuple[str, Token, str] | None:
    """Return the incarnation, token and holder from the lease's `fence` row, or None if there is no row."""
    rows = (await tx.query(_SELECT, (name,))).rows
    if not rows:
        return None
    holder, incarnation, epoch, count = rows[0]
    return incarnation, Token(epoch, count), holder
