"""Runs a job's SQL statements on its database. `controller.jobs.messages` describes the protocol.

A job has no key for the cluster, so all its statements pass through here. It therefore cannot reach another database or
bypass the statement checks. The database is fenced, so a run cannot write once another holder has taken over.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import os
import socket
import sys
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
from dbaccessor.client.aio.transaction import BatchTarget
from dbaccessor.client.core import batching
from dbaccessor.dqlite.protocol import series, slow_log
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import statements, time_zone
from dbaccessor.sql.statements import Kind, Statement
from dbaccessor.sql.values import Value

MAX_CONNECTIONS: Final = 64
TRANSACTION_SECONDS = 300.0

_LOCK_SECONDS = 10.0
_ROWS_PER_LINE: Final = 200
_PID_BYTES: Final = 4  # The first field of `struct ucred`.
# A statement is retried only once after the leader is lost, because the statement itself may have crashed it.
_MAX_ATTEMPTS: Final = 2
_PARSER_THREAD: Final = ThreadPoolExecutor(max_workers=1, thread_name_prefix="job-statements")
_EMPTY_RESULT: Final = Result(last_insert_id=None, rows_affected=0)
_ROLLED_BACK: Final = "the transaction was rolled back: call rollback() and retry it"
# These errors mean that the job has gone, or has sent something that is not a valid request.
_CONNECTION_ERRORS: Final = (OSError, ValueError, TypeError, LookupError, RecursionError)


@dataclass(frozen=True)
class _JobRequest:
    """One line from a job. `step` is one of the words of `controller.jobs.connection.Step`.

    Only "repeat" has more than one row of values.
    """

    step: str
    sql: str
    rows: list[tuple[Value, ...]]

    async def parse(self) -> Statement:
        """Return the parsed statement. Raises Refused.

        Parsing a long statement can take seconds, so it runs in a thread. The client then finds the result in its
        cache.
        """
        if len(self.sql) <= statements.MAX_SHORT_CHARACTERS:
            return statements.read(self.sql)
        return await asyncio.get_running_loop().run_in_executor(_PARSER_THREAD, statements.read, self.sql)

    async def run(self, tx: Transaction) -> Result:
        statement = await self.parse()
        if self.step == "repeat":
            return await self._repeat(statement, BatchTarget(tx))
        parameters = statement.as_given(self.rows[0])
        if statement.kind is Kind.READ:
            return Result(last_insert_id=None, rows_affected=0, returned=await tx.query(self.sql, parameters))
        return await tx.execute(self.sql, parameters)

    async def _repeat(self, statement: Statement, target: BatchTarget) -> series.SeriesResult:
        if not (self.rows and batching.can_batch(statement) and target.accepts_series(len(self.rows))):
            return series.NOTHING
        rows = [statement.bind(statement.as_given(row)) for row in self.rows]
        statement = statement.with_rowid if statement.is_upsert else statement
        return await target.run_series(series.Repeated(statement, rows))


class _RollBack(Exception):
    """Raised inside a `FencedDatabase.run` callback to end the transaction without committing."""


@contextlib.asynccontextmanager
async def serving(
    database: FencedDatabase | None = None, limits: Limits | None = None, job: str = ""
) -> AsyncIterator[socket.socket]:
    """Serve the database connections of one run during this block, which gets the job's end of the dial socket.

    Without the arguments, as in the trial of a package, every connection is refused. The end of the block rolls back
    the transactions that are still open. The status and the log attribute them to `job`.
    """
    loop = asyncio.get_running_loop()
    tasks: set[asyncio.Task[None]] = set()
    write_lock = asyncio.Lock()
    our_end, jobs_end = socket.socketpair(type=socket.SOCK_SEQPACKET)

    def accept() -> None:
        with contextlib.suppress(OSError):
            zone, descriptors, _, _ = socket.recv_fds(our_end, bufsize=time_zone.MAX_BYTES, maxfds=1)
            if not zone and not descriptors:
                loop.remove_reader(our_end)  # The job has shut the socket down.
            for descriptor in descriptors:
                if database is None or limits is None or len(tasks) >= MAX_CONNECTIONS:
                    os.close(descriptor)
                    continue
                os.set_inheritable(descriptor, False)
                with time_zone.on_behalf_of(zone):  # The task inherits the zone.
                    task = loop.create_task(_serve(descriptor, database, limits, write_lock, job))
                tasks.add(task)
                task.add_done_callback(tasks.discard)

    with our_end, jobs_end:
        our_end.setblocking(False)
        loop.add_reader(our_end, accept)
        try:
            yield jobs_end
        finally:
            loop.remove_reader(our_end)
            await asyncio.sleep(0)  # A task that is cancelled before its first step would not close its socket.
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


async def _serve(descriptor: int, database: FencedDatabase, limits: Limits, write_lock: asyncio.Lock, job: str) -> None:
    with contextlib.suppress(*_CONNECTION_ERRORS):
        reader, writer = await asyncio.open_unix_connection(
            sock=socket.socket(fileno=descriptor), limit=messages.MAX_LINE_BYTES
        )
        try:
            # The job has created the socket pair, so the kernel reports the job's process as the peer.
            credentials = writer.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PID_BYTES)
            slow_log.current_job.set(slow_log.Job(job, int.from_bytes(credentials, sys.byteorder)))
            await _JobConnection(_JobStream(reader, writer), database, limits, write_lock).serve()
        finally:
            writer.transport.abort()


class _JobStream:
    """Reads a job's requests from one socket, and writes the responses.

    It yields to other tasks after each line, because this controller must keep renewing its leases however fast a job
    sends.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def receive(self) -> _JobRequest:
        await asyncio.sleep(0)
        step, sql, values = json.loads(await self._reader.readline())
        rows = values[: batching.MAX_ROWS] if step == "repeat" else [values]
        return _JobRequest(step, sql, list(map(messages.decode_values, rows)))

    async def send_result(self, result: Result) -> None:
        for rows in itertools.batched(result.returned.rows, _ROWS_PER_LINE):
            await self._send([messages.encode_values(row) for row in rows])
        response: dict[str, object] = {"id": result.last_insert_id, "count": result.rows_affected}
        response.update(columns=result.returned.columns, indirect=result._indirect_changes)
        if isinstance(result, series.SeriesResult):
            response["steps"] = result.counts, result.returned_counts, result.error and _encode_error(result.error)
        await self._send(response)

    async def send_error(self, error: errors.DbAccessorError) -> None:
        await self._send(_encode_error(error))

    async def _send(self, message: object) -> None:
        self._writer.write(messages.encode_line(message))
        await self._writer.drain()
        await asyncio.sleep(0)


def _encode_error(error: errors.DbAccessorError) -> dict[str, object]:
    return {"error": type(error).__name__, "reason": str(error), "code": error.code}


class _JobConnection:
    """Serves one database connection of a job. All connections of a run share `write_lock`, so one writes at a time."""

    def __init__(self, stream: _JobStream, database: FencedDatabase, limits: Limits, write_lock: asyncio.Lock) -> None:
        self._stream = stream
        self._database = database
        self._limits = limits
        self._write_lock = write_lock

    async def serve(self) -> None:
        """Serve requests until one of `_CONNECTION_ERRORS` is raised."""
        while True:
            request = await self._stream.receive()
            try:
                result = await self._handle(request)
                if result is not None:
                    await self._stream.send_result(result)
            except errors.DbAccessorError as error:
                await self._stream.send_error(error)
            except LeaseError as error:
                await self._stream.send_error(errors.NotReady(f"this controller no longer holds the job: {error}"))

    async def _handle(self, request: _JobRequest) -> Result | None:
        """Handle a request that arrives outside a transaction. Return the response that is still to be sent, if any."""
        if request.step == "rollback":
            return _EMPTY_RESULT
        if request.step == "begin":
            async with self._holding_write_lock():
                return await _JobTransaction(self._stream, self._limits, request).run(self._database)
        # The job is continuing a transaction that has already ended here, for example by timing out.
        if request.step != "alone":
            raise errors.NotReady(_ROLLED_BACK)
        statement = await request.parse()
        if statement.kind is Kind.READ:
            return await self._run_alone(request, read_only=True)
        async with self._holding_write_lock():
            if statement.verb != "VACUUM":
                return await self._run_alone(request, read_only=False)
            async with self._limits.statement():
                await self._database.vacuum(deadline_seconds=TRANSACTION_SECONDS)
            return _EMPTY_RESULT

    async def _run_alone(self, request: _JobRequest, *, read_only: bool) -> Result:
        """Run one statement in a transaction of its own."""
        attempts = 0

        async def attempt(tx: Transaction) -> Result:
            nonlocal attempts
            attempts += 1
            if attempts > _MAX_ATTEMPTS:
                raise _RollBack
            return await request.run(tx)

        try:
            async with self._limits.statement():
                return await self._database.run(attempt, read_only=read_only, deadline_seconds=TRANSACTION_SECONDS)
        except _RollBack:
            raise errors.NotReady(
                f"nothing was done: the leader was lost {_MAX_ATTEMPTS} times during the request"
            ) from None

    @contextlib.asynccontextmanager
    async def _holding_write_lock(self) -> AsyncIterator[None]:
        deadline = asyncio.get_running_loop().time() + _LOCK_SECONDS
        async with retry.in_time(deadline, "another of this job's connections has an open transaction"):
            await self._write_lock.acquire()
        try:
            yield
        finally:
            self._write_lock.release()


class _JobTransaction:
    """Serves one of a job's transactions, from its "begin" request until it commits, rolls back or times out."""

    def __init__(self, stream: _JobStream, limits: Limits, first_request: _JobRequest) -> None:
        self._stream = stream
        self._limits = limits
        self._first_request = first_request
        self._unanswered: _JobRequest | None = first_request  # The job is waiting for the response to this request.
        self._attempts = 0
        self._deadline = asyncio.get_running_loop().time() + TRANSACTION_SECONDS

    async def run(self, database: FencedDatabase) -> Result | None:
        """Return or raise the response to the job's last request. Return None if the job is not waiting for one.

        In that case, the transaction was rolled back, and the job learns of that with its next request.
        """
        try:
            await database.run(self._attempt, deadline_seconds=TRANSACTION_SECONDS)
        except (_RollBack, errors.NotReady, errors.NotLeader) as error:
            if self._unanswered is not None and self._unanswered.step != "rollback":
                reason = str(error) or "the leader has changed"
                raise errors.NotReady(f"nothing was committed, so retry the transaction: {reason}") from error
        except LeaseError:
            if self._unanswered is not None:
                raise
        return None if self._unanswered is None else _EMPTY_RESULT

    async def _attempt(self, tx: Transaction) -> None:
        """Run the job's statements in `tx`. Return to commit it."""
        # The database calls this method again after a failure. That is only safe until the first response is sent,
        # because the job's later statements may depend on it.
        self._attempts += 1
        if self._unanswered is not self._first_request or self._attempts > _MAX_ATTEMPTS:
            raise _RollBack
        await tx.confirm()
        request = self._first_request
        while request.step in ("begin", "continue", "repeat"):
            await self._answer_statement(tx, request)
            tx.replay_if_lost()
            request = await self._receive_in_time()
            self._unanswered = request
        if request.step != "commit":
            raise _RollBack

    async def _receive_in_time(self) -> _JobRequest:
        """Return the job's next request. Raises _RollBack if the transaction has been open for too long."""
        try:
            async with asyncio.timeout_at(self._deadline):
                return await self._stream.receive()
        except TimeoutError:
            raise _RollBack from None

    async def _answer_statement(self, tx: Transaction, request: _JobRequest) -> None:
        """Run one statement, and send its result or its error. Raises _RollBack if the transaction is lost."""
        try:
            async with self._limits.statement():
                result = await request.run(tx)
            await self._stream.send_result(result)
        except errors.Refused as error:  # As in SQLite, the transaction stays open after a failed statement.
            await self._stream.send_error(error)
        except errors.DbAccessorError as error:
            if request is self._first_request:
                raise  # The job has seen nothing yet, so the database may begin the transaction again.
            await self._stream.send_error(errors.NotReady(f"{_ROLLED_BACK}: {error}", code=error.code))
            self._unanswered = None
            raise _RollBack from None
        self._unanswered = None
