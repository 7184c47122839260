"""Runs the statements of a job's process on its one database, behind the fence (`controller.jobs.messages`).

The job has no key to the cluster. So it reaches no other database, and cannot get around the checks of statements.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

from controller.jobs import messages
from controller.leases import FencedDatabase, LeaseError
from controller.scheduler.limits import Limits
from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Transaction
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value

MAX_CONNECTIONS: Final = 64
TRANSACTION_SECONDS = 300.0

_LOCK_SECONDS = 10.0
_ROWS_IN_A_LINE: Final = 200
# A statement may be what has ended the leader, so it is not sent to one leader after another.
_MAX_ATTEMPTS: Final = 2
_PARSER: Final = ThreadPoolExecutor(1, "job-statements")
_NOTHING: Final = Result(None, 0)
_ROLLED_BACK: Final = "the transaction was rolled back, so call rollback() and repeat it"


@dataclass(frozen=True)
class _Request:
    """One step of a job's connection, with its statement and parameters."""

    step: str
    sql: str
    values: tuple[Value, ...]

    async def statement(self) -> Statement:
        """Return the parsed statement. Raises Refused.

        A long statement takes seconds, so a thread parses it. The other layers then find it in the cache.
        """
        if len(self.sql) <= statements.MAX_SHORT_CHARACTERS:
            return statements.read(self.sql)
        return await asyncio.get_running_loop().run_in_executor(_PARSER, statements.read, self.sql)

    async def run(self, tx: Transaction) -> Result:
        statement = await self.statement()
        if statement.kind is Kind.READ:
            return Result(None, 0, await tx.query(self.sql, statement.as_given(self.values)))
        return await tx.execute(self.sql, statement.as_given(self.values))


class _RollBack(Exception):
    """Leaves a transaction's block without a commit."""


@contextlib.asynccontextmanager
async def serving(database: FencedDatabase | None = None, limits: Limits | None = None) -> AsyncIterator[socket.socket]:
    """Yield the job's end of the dial socket. The end of the block rolls back what is still open."""
    loop = asyncio.get_running_loop()
    tasks = set[asyncio.Task[None]]()
    writing = asyncio.Lock()
    local_end, remote_end = socket.socketpair(type=socket.SOCK_SEQPACKET)

    def accept() -> None:
        with contextlib.suppress(OSError):
            data, descriptors, _, _ = socket.recv_fds(local_end, 1, 1)
            if not data and not descriptors:
                loop.remove_reader(local_end)  # The job has shut the socket down.
            for descriptor in descriptors:
                if database is None or limits is None or len(tasks) >= MAX_CONNECTIONS:
                    os.close(descriptor)
                    continue
                os.set_inheritable(descriptor, False)
                task = loop.create_task(_Connection(database, limits, writing).serve(descriptor))
                tasks.add(task)
                task.add_done_callback(tasks.discard)

    with local_end, remote_end:
        local_end.setblocking(False)
        loop.add_reader(local_end, accept)
        try:
            yield remote_end
        finally:
            loop.remove_reader(local_end)
            await asyncio.sleep(0)  # A task that has not begun would not close its socket.
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


class _Connection:
    """Serves one database connection of a job's process."""

    def __init__(self, database: FencedDatabase, limits: Limits, writing: asyncio.Lock) -> None:
        self._database = database
        self._limits = limits
        self._writing = writing

    async def serve(self, descriptor: int) -> None:
        # These errors mean that the job has gone, or does not speak the protocol.
        with contextlib.suppress(OSError, ValueError, TypeError, LookupError, RecursionError):
            stream = socket.socket(fileno=descriptor)
            self._reader, self._writer = await asyncio.open_unix_connection(sock=stream, limit=messages.MAX_LINE_BYTES)
            try:
                while True:
                    request = await self._receive()
                    try:
                        await self._answer(await self._outside_transaction(request))
                    except errors.DbAccessorError as error:
                        await self._answer(error)
                    except LeaseError as error:
                        await self._answer(errors.NotReady(f"this controller no longer has the job: {error}"))
            finally:
                self._writer.transport.abort()

    async def _outside_transaction(self, request: _Request) -> Result | None:
        if request.step == "rollback":
            return _NOTHING
        if request.step not in ("alone", "begin"):
            raise errors.NotReady(_ROLLED_BACK)
        if request.step == "alone" and (await request.statement()).kind is Kind.READ:
            return await self._alone(request, read_only=True)
        async with self._write_lock():
            return await (self._transaction(request) if request.step == "begin" else self._alone(request))

    async def _alone(self, request: _Request, *, read_only: bool = False) -> Result:
        attempts = iter(range(_MAX_ATTEMPTS))

        async def attempt(tx: Transaction) -> Result:
            if next(attempts, None) is None:
                raise _RollBack
            return await request.run(tx)

        try:
            async with self._limits.statement():
                return await self._database.run(attempt, read_only=read_only, deadline_seconds=TRANSACTION_SECONDS)
        except _RollBack:
            raise errors.NotReady(f"nothing was done: the leader was lost {_MAX_ATTEMPTS} times meanwhile") from None

    async def _transaction(self, first: _Request) -> Result | None:
        """Answer the statements of a transaction. Return the answer to its last request, None if it has one already."""
        request: _Request | None = first
        attempts = iter(range(_MAX_ATTEMPTS))
        deadline = asyncio.get_running_loop().time() + TRANSACTION_SECONDS

        async def converse(tx: Transaction) -> None:
            nonlocal request
            # `run` tries again after a failure, but after the first answer, only the job can repeat its work.
            if request is not first or next(attempts, None) is None:
                raise _RollBack
            await tx.confirm()
            while request is not None and request.step in ("begin", "continue"):
                try:
                    async with self._limits.statement():
                        result = await request.run(tx)
                    await self._answer(result)
                except errors.Refused as error:  # The transaction goes on, or refuses all that follows.
                    await self._answer(error)
                except errors.DbAccessorError as error:
                    if request is first:
                        raise  # The job has seen nothing yet, so the transaction can begin again.
                    await self._answer(errors.NotReady(f"{_ROLLED_BACK}: {error}", code=error.code))
                    request = None
                    break
                request = None
                tx.replay_if_lost()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout_at(deadline):
                        request = await self._receive()
            if request is None or request.step != "commit":
                raise _RollBack

        try:
            await self._database.run(converse, deadline_seconds=TRANSACTION_SECONDS)
        except (_RollBack, errors.NotReady, errors.NotLeader) as error:
            if request is not None and request.step != "rollback":
                reason = str(error) or "the leader has changed"
                raise errors.NotReady(f"nothing was committed, so repeat the transaction: {reason}") from error
        except LeaseError:
            if request is not None:
                raise
        return None if request is None else _NOTHING

    @contextlib.asynccontextmanager
    async def _write_lock(self) -> AsyncIterator[None]:
        deadline = asyncio.get_running_loop().time() + _LOCK_SECONDS
        async with retry.in_time(deadline, "another connection of this job keeps a transaction open"):
            await self._writing.acquire()
        try:
            yield
        finally:
            self._writing.release()

    async def _receive(self) -> _Request:
        await asyncio.sleep(0)  # Other tasks renew leases, however many requests are waiting.
        step, sql, values = json.loads(await self._reader.readline())
        return _Request(step, sql, messages.decode_values(values))

    async def _answer(self, outcome: Result | errors.DbAccessorError | None) -> None:
        if isinstance(outcome, errors.DbAccessorError):
            await self._send({"error": type(outcome).__name__, "reason": str(outcome), "code": outcome.code})
        elif outcome is not None:
            columns = outcome.returned.columns
            rows = outcome.returned.rows
            for start in range(0, len(rows), _ROWS_IN_A_LINE):
                await self._send([messages.encode_values(row) for row in rows[start : start + _ROWS_IN_A_LINE]])
            await self._send({"id": outcome.last_insert_id, "count": outcome.rows_affected, "columns": columns})

    async def _send(self, message: object) -> None:
        self._writer.write(messages.encode_line(message))
        await self._writer.drain()
        await asyncio.sleep(0)
