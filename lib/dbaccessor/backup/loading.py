"""Loads one database from a backup into a new database on the running cluster, while the others remain in use.

Each step is a transaction that also increments a counter in the database's `user_version`. A step whose outcome is
unknown, for example after a leader change, can therefore be retried and still takes effect exactly once.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup.archive import BadArchive, Manifest
from dbaccessor.backup.sql_dump import Dump, Step
from dbaccessor.client import retry
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.sql.internal_tables import FENCE

_STEP_SECONDS: Final = 60.0
# This query fails once the database has been deleted, because deletion drops the fence table.
_STEP_COUNT_QUERY: Final = f"SELECT user_version FROM pragma_user_version, {FENCE}"
_RETRYABLE: Final = (errors.NotReady, errors.NotLeader, errors.Indefinite)


class Source:
    """A database in a backup, read on a dedicated thread. Use `open_source` to create one."""

    def __init__(self, dump: Dump, thread: ThreadPoolExecutor) -> None:
        self.manifest: Manifest = dump.manifest
        self._dump = dump
        self._thread = thread

    async def load(self, connector: Connector, name: str) -> None:
        """Copy everything into the database `name`, which the caller has just created. Raises DbAccessorError."""
        loop = asyncio.get_running_loop()
        steps = self._dump.steps()
        with contextlib.closing(_Target(connector, name)) as target:
            count = 0
            while step := await loop.run_in_executor(self._thread, next, steps, None):
                await target.apply(step, count)
                count += 1
            await target.apply(Step(f"PRAGMA user_version = {self._dump.user_version:d}"), None)


@contextlib.asynccontextmanager
async def open_source(file: Path, name: str) -> AsyncIterator[Source]:
    """Verify the database `name` in the backup `file`, and yield it. Raises Refused."""
    thread = ThreadPoolExecutor(1)
    opening = thread.submit(Dump, file, name)
    try:
        try:
            dump = await asyncio.wrap_future(opening)
        except BadArchive as error:
            raise errors.Refused(str(error)) from error
        except OSError as error:
            raise errors.Refused(f"{file} cannot be unpacked: {error.strerror or error}") from error
        yield Source(dump, thread)
    finally:
        # After a cancellation the thread may still be busy, and the event loop must not wait for it.
        thread.submit(lambda: opening.result().close())
        thread.shutdown(wait=False)


class _Target:
    """A connection to the new database that follows the leader."""

    def __init__(self, connector: Connector, name: str) -> None:
        self._connector = connector
        self._name = name
        self._connection: Connection | None = None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def apply(self, step: Step, count: int | None) -> None:
        """Commit `step`, which follows `count` earlier steps, exactly once. If `count` is None, it may be repeated."""
        deadline = asyncio.get_running_loop().time() + _STEP_SECONDS
        await retry.Retries(deadline, retry_on=_RETRYABLE).run(self._attempt, step, count, deadline)

    async def _attempt(self, step: Step, count: int | None, deadline: float) -> None:
        try:
            connection = await self._connect(deadline)
            await connection.execute("BEGIN IMMEDIATE", deadline_seconds=retry.left(deadline))
            committed = (await connection.query(_STEP_COUNT_QUERY, deadline_seconds=retry.left(deadline))).scalar()
            if count is None:
                await _send(connection, step, deadline)
            elif committed == count:
                await _send(connection, step, deadline)
                await _send(connection, Step(f"PRAGMA user_version = {count + 1}"), deadline)
            elif committed != count + 1:  # A former leader may not know yet that it was replaced.
                raise errors.NotReady(f"{self._name} has committed {committed} restore steps, expected {count}")
            await connection.execute("COMMIT", deadline_seconds=retry.left(deadline))
        except errors.DbAccessorError:
            self.close()
            raise

    async def _connect(self, deadline: float) -> Connection:
        if self._connection is None:
            self._connection = await self._connector.to_leader(deadline=deadline)
            await self._connection.prepare(self._name, writes=True, deadline_seconds=retry.left(deadline))
            await self._connection.set_foreign_keys(False, deadline_seconds=retry.left(deadline))
        return self._connection


async def _send(connection: Connection, step: Step, deadline: float) -> None:
    if step.rows:
        # Bypass the client's checks, which are meant for user SQL. On thousands of rows they would block the event
        # loop.
        request = wire.Request(wire.RequestType.EXEC_SQL, (0, step.sql), step.values)
        await connection.ask(request, wire.Result, retry.left(deadline))
    else:
        await connection.execute(step.sql, deadline_seconds=retry.left(deadline))
