"""Loads a backup's database or a SQLite file into a new database on the running cluster, while the others serve.

Each step is a transaction that also increments a counter. A step whose outcome is unknown, for example after a leader
change, can therefore be retried and still takes effect exactly once. The counter is the rowid of the fence table's only
row, which starts at 1, has no other meaning, and disappears with the content.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.backup.archive import BadArchive, Manifest
from dbaccessor.backup.progress import Progress
from dbaccessor.backup.sql_dump import Dump, Step
from dbaccessor.client import retry
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.sql.internal_tables import FENCE

_STEP_SECONDS: Final = 60.0
_STEP_COUNT_QUERY: Final = f"SELECT rowid - 1, incarnation FROM {FENCE}"
_COUNT_STEP: Final = f"UPDATE {FENCE} SET rowid = rowid + 1"
_RETRYABLE: Final = (errors.NotReady, errors.NotLeader, errors.Indefinite)


class Source:
    """A database to load, read on a dedicated thread. Use `open_source` to create one.

    `rows` counts the rows that have been loaded.
    """

    def __init__(self, dump: Dump, thread: ThreadPoolExecutor, progress: Progress) -> None:
        self.rows = 0
        self._dump = dump
        self._thread = thread
        self._progress = progress

    async def load(self, connector: Connector, name: str, incarnation: str | None = None) -> None:
        """Copy everything into the database `name`, which the caller has just created. Raises DbAccessorError.

        With `incarnation`, raise Refused as soon as the database has another one.
        """
        total_rows = await asyncio.wrap_future(self._thread.submit(self._dump.count_rows))
        steps = self._dump.steps()
        upcoming = self._thread.submit(next, steps, None)
        with contextlib.closing(_Target(connector, name, incarnation)) as target:
            count = 0
            while step := await asyncio.wrap_future(upcoming):
                upcoming = self._thread.submit(next, steps, None)  # Read ahead while the leader is working.
                percent = 100 * self.rows // max(total_rows, self.rows, 1)
                self._progress.set(f"loading {step.table or 'the schema'}: {percent}% of all {total_rows} rows")
                await target.apply(step, count)
                self.rows += step.rows
                count += 1


@contextlib.asynccontextmanager
async def open_source(open_dump: Callable[[], Dump], progress: Progress | None = None) -> AsyncIterator[Source]:
    """Call `open_dump` on a new thread, and yield its database."""
    thread = ThreadPoolExecutor(1)
    opening = thread.submit(open_dump)
    try:
        yield Source(await asyncio.wrap_future(opening), thread, progress or Progress())
    finally:
        # After a cancellation the thread may still be busy, and the event loop must not wait for it.
        thread.submit(lambda: opening.result().close())
        thread.shutdown(wait=False)


@contextlib.asynccontextmanager
async def open_backup(file: Path, name: str) -> AsyncIterator[tuple[Manifest, Source]]:
    """Verify the database `name` in the backup `file`, and yield it with the manifest. Raises Refused."""
    manifests = []

    def open_dump() -> Dump:
        try:
            # Delete the directory while the file is open, so that nothing is left behind if the process is killed.
            with archive.scratch_folder() as folder:
                manifest, files = archive.unpack(file, Path(folder), only=name, skims=True)
                manifests.append(manifest)
                if name not in files:
                    raise BadArchive(f"{file} has no database {name}; it contains {', '.join(files)}")
                if not files[name].stat().st_size:
                    raise BadArchive(f"the database {name} is empty in {file}: choose another backup")
                archive.check_database(name, files[name])
                return Dump(files[name])
        except BadArchive as error:
            raise errors.Refused(str(error)) from error
        except OSError as error:
            raise errors.Refused(f"{file} cannot be unpacked: {error.strerror or error}") from error

    async with open_source(open_dump) as source:
        yield manifests[0], source


class _Target:
    """A connection to the new database that follows the leader."""

    def __init__(self, connector: Connector, name: str, incarnation: str | None) -> None:
        self._connector = connector
        self._name = name
        self._incarnation = incarnation
        self._connection: Connection | None = None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def apply(self, step: Step, count: int) -> None:
        """Commit `step`, which follows `count` earlier steps, exactly once."""
        deadline = asyncio.get_running_loop().time() + _STEP_SECONDS
        await retry.Retries(deadline, retry_on=_RETRYABLE).run(self._attempt, step, count, deadline)

    async def _attempt(self, step: Step, count: int, deadline: float) -> None:
        try:
            connection = await self._connect(deadline)
            await connection.execute("BEGIN IMMEDIATE", deadline_seconds=retry.left(deadline))
            committed, incarnation = await self._read_fence(connection, deadline)
            if self._incarnation not in (None, incarnation):
                raise errors.Refused(f"another import or a program has taken over the database {self._name}")
            if committed == count:
                await _send(connection, step, deadline)
            elif committed != count + 1:  # A former leader may not know yet that it was replaced.
                raise errors.NotReady(f"{self._name} has committed {committed} loading steps, expected {count}")
            await connection.execute("COMMIT", deadline_seconds=retry.left(deadline))
        except errors.DbAccessorError:
            self.close()
            raise

    async def _read_fence(self, connection: Connection, deadline: float) -> tuple[int, str]:
        """Return the number of committed steps, and the incarnation."""
        try:
            result = await connection.query(_STEP_COUNT_QUERY, deadline_seconds=retry.left(deadline))
        except errors.Refused as error:
            if "no such table" in str(error):
                raise errors.Refused(f"loading {self._name} was cancelled, or the database was deleted") from error
            raise
        count, incarnation = result.one()
        return count, incarnation

    async def _connect(self, deadline: float) -> Connection:
        if self._connection is None:
            self._connection = await self._connector.to_leader(deadline=deadline)
            await self._connection.prepare(self._name, writes=True, deadline_seconds=retry.left(deadline))
            await self._connection.set_foreign_keys(False, deadline_seconds=retry.left(deadline))
        return self._connection


async def _send(connection: Connection, step: Step, deadline: float) -> None:
    for sql in (_COUNT_STEP, *step.statements):
        await connection.execute(sql, deadline_seconds=retry.left(deadline))
    if step.request:
        async with connection.conversation(retry.left(deadline), changes=False):
            connection.send(step.request)
            connection.expect(await connection.receive(), wire.Result, changes=False)
