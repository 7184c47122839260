"""Carries a job's statements to controllerd, which runs them behind the fence (`controller.scheduler.broker`)."""

from __future__ import annotations

import json
import socket
from typing import Any, BinaryIO

from controller.jobs import messages
from controller.jobs.connection import Step
from dbaccessor import errors
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.values import Value
from dbaccessor.support import interruptions


class SocketChannel:
    """A job's connection to controllerd.

    It waits without a deadline of its own: if controllerd hangs, the lease ends, and this process with it.
    """

    def __init__(self, dial: socket.socket) -> None:
        self._dial = dial
        self._open: tuple[socket.socket, BinaryIO] | None = None
        self._is_asking = False

    def ask(self, step: Step, sql: str = "", values: tuple[Value, ...] = ()) -> Result:
        request = messages.line([step, sql, messages.encode_values(values)])
        if len(request) > messages.MAX_LINE_BYTES:
            raise errors.Refused(f"the statement and its values need more than {messages.MAX_LINE_BYTES >> 20} MiB")
        try:
            answer, rows = self._exchange(request)
        except (OSError, ValueError) as error:
            self.close()
            interruptions.pass_on(error)
            kind = errors.Indefinite if step in ("alone", "commit") else errors.NotReady
            raise kind(f"the connection to controllerd has ended: {error}") from error
        except BaseException:  # The transaction must not keep the write lock.
            self.close()
            raise
        if "error" in answer:
            raise errors.class_named(answer["error"])(answer["reason"], code=answer["code"])
        return Result(answer["id"], answer["count"], Rows(tuple(answer["columns"]), tuple(rows)))

    def _exchange(self, request: bytes) -> tuple[dict[str, Any], list[tuple[Value, ...]]]:
        if self._is_asking:  # An exception has cut the last exchange short, so the next answer would be that one's.
            self.close()
        self._is_asking = True
        stream, lines = self._open or self._connect()
        stream.sendall(request)
        rows: list[tuple[Value, ...]] = []
        while isinstance(answer := json.loads(lines.readline()), list):
            rows += map(messages.decode_values, answer)
        self._is_asking = False
        return answer, rows

    def _connect(self) -> tuple[socket.socket, BinaryIO]:
        local_end, remote_end = socket.socketpair()
        self._open = local_end, local_end.makefile("rb")
        with remote_end:
            for end in (local_end, remote_end):
                end.setblocking(True)  # The job may have called socket.setdefaulttimeout.
            socket.send_fds(self._dial, [b"."], [remote_end.fileno()])
        return self._open

    def close(self) -> None:
        opened = self._open
        self._open = None
        for part in opened or ():
            part.close()
