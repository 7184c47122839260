"""Sends a job's statements to controllerd, where `controller.scheduler.broker` runs them on the job's database."""

from __future__ import annotations

import json
import socket
from typing import Any, BinaryIO

from controller.jobs import messages
from controller.jobs.connection import Step
from dbaccessor import errors
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.dqlite.protocol.series import Repeated, SeriesResult
from dbaccessor.sql import time_zone
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions


class SocketChannel:
    """One connection from a job to controllerd. `connection.Channel` describes the methods.

    It connects through the dial socket when it is first used (`controller.jobs.messages`). Its waits need no deadline:
    if controllerd hangs, the lease ends, and the supervisor kills this process.
    """

    def __init__(self, dial: socket.socket) -> None:
        self._dial = dial
        self._connection: tuple[socket.socket, BinaryIO] | None = None
        self._is_exchanging = False
        self._time_zone = b""  # The zone of the present connection.

    def ask(self, step: Step, sql: str = "", values: tuple[Value, ...] = ()) -> Result:
        response, returned = self._ask(step, sql, messages.encode_values(values))
        return Result(response["id"], response["count"], returned, _indirect_changes=response.get("indirect", 0))

    def repeat(self, series: Repeated) -> SeriesResult:
        response, returned = self._ask("repeat", series.sql, list(map(messages.encode_values, series.rows)))
        counts, returned_counts, failure = response["steps"]
        error = None if failure is None else _decode_error(failure)
        assert error is None or isinstance(error, errors.Refused)
        return SeriesResult(
            response["id"],
            response["count"],
            returned,
            tuple(counts),
            returned_counts,
            error=error,
            _indirect_changes=response["indirect"],
        )

    def _ask(self, step: Step, sql: str, values: object) -> tuple[dict[str, Any], Rows]:
        request = messages.encode_line([step, sql, values])
        if len(request) > messages.MAX_LINE_BYTES:
            raise errors.Refused(f"the statement and its parameters exceed {messages.MAX_LINE_BYTES >> 20} MiB")
        self._follow_time_zone(step)
        try:
            response, rows = self._exchange(request)
        except (OSError, ValueError) as error:
            self.close()
            interruptions.reraise_if_from_signal(error)
            message = f"the connection to controllerd was closed: {error}"
            if step in ("alone", "commit"):  # These steps commit, and controllerd may already have done so.
                raise errors.Indefinite(message) from error
            raise errors.NotReady(message) from error
        except BaseException:  # Closing rolls the transaction back, which would otherwise keep the write lock.
            self.close()
            raise
        if "error" in response:
            raise _decode_error(response)
        return response, Rows(columns=tuple(response["columns"]), rows=tuple(rows))

    def _follow_time_zone(self, step: Step) -> None:
        """Close the connection if the job has changed its time zone since connecting. Raises Refused."""
        if self._connection is None or step in ("commit", "rollback") or self._time_zone == time_zone.current():
            return
        if step in ("continue", "repeat"):
            raise errors.Refused("the job has changed its time zone within a transaction: commit or roll back first")
        self.close()

    def _exchange(self, request: bytes) -> tuple[dict[str, Any], list[tuple[Value, ...]]]:
        """Send a request. Return the last line of the response, and the rows from the lines before it."""
        if self._is_exchanging:  # An exception interrupted the last exchange, whose response may still arrive.
            self.close()
        self._is_exchanging = True
        stream, reader = self._connection or self._connect()
        stream.sendall(request)
        rows: list[tuple[Value, ...]] = []
        while isinstance(response := json.loads(reader.readline()), list):
            rows += map(messages.decode_values, response)
        self._is_exchanging = False
        return response, rows

    def _connect(self) -> tuple[socket.socket, BinaryIO]:
        self._time_zone = time_zone.current()
        local_end, remote_end = socket.socketpair()
        self._connection = local_end, local_end.makefile("rb")
        with remote_end:
            for end in (local_end, remote_end):
                end.setblocking(True)  # The job may have called socket.setdefaulttimeout.
            socket.send_fds(self._dial, [self._time_zone], [remote_end.fileno()])
        return self._connection

    def close(self) -> None:
        connection = self._connection
        self._connection = None
        if connection is not None:
            stream, reader = connection
            stream.close()
            reader.close()


def _decode_error(response: dict[str, Any]) -> errors.DbAccessorError:
    return errors.class_named(response["error"])(response["reason"], code=response["code"])
