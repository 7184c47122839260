"""Tells the leader whether a silent program is merely busy, so that the program can keep its transaction.

A program sends no heartbeats during a call that holds the GIL. Its Hello identifies its process and the member on its
machine. The leader asks that member, which then reports the state of the process several times a second.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from typing import Final

from dbaccessor.network import handshake, local_writers, processes
from dbaccessor.network.dial import Dialer
from dbaccessor.network.handshake import Program
from dbaccessor.network.tls_stream import Stream
from dbaccessor.support import transports

_REPORT_SECONDS: Final = 0.1
_REQUEST_SECONDS: Final = 2.0
_RETRY_SECONDS: Final = 1.0


class Inquiry:
    """Monitors one silent program until `close`. Each report that it is running is valid for `valid_seconds`."""

    def __init__(self, dialer: Dialer, program: Program, valid_seconds: float, group: asyncio.TaskGroup) -> None:
        self._valid_seconds = valid_seconds
        self._busy_until = time.monotonic() + dialer.timing.ask_seconds  # The first report needs a new connection.
        self._task = group.create_task(_poll_program(dialer, program, self._record_report))

    @property
    def is_busy(self) -> bool:
        return time.monotonic() < self._busy_until

    def close(self) -> None:
        self._task.cancel()

    def _record_report(self, is_running: bool) -> None:
        self._busy_until = time.monotonic() + self._valid_seconds if is_running else 0.0


async def _poll_program(dialer: Dialer, program: Program, on_report: Callable[[bool], None]) -> None:
    """Repeatedly call `on_report` with whether the program is known to be running. Runs until cancelled."""
    while program.member == dialer.caller.name:
        on_report(processes.is_running(program.process))
        await asyncio.sleep(_REPORT_SECONDS)
    while True:
        with contextlib.suppress(OSError, EOFError):  # The member is down.
            reader, writer = await dialer.open_stream(program.member, "program")
            try:
                writer.write(handshake.encode(program))
                while True:
                    on_report(any(await reader.readexactly(1)))
            finally:
                transports.abort(writer.transport)
        on_report(False)
        await asyncio.sleep(_RETRY_SECONDS)


async def serve(stream: Stream) -> None:
    """Send the reports that an Inquiry asks for, until the leader closes the connection. Raises OSError or EOFError."""
    async with asyncio.timeout(_REQUEST_SECONDS):
        header = await stream.read_exactly(handshake.HEADER.size)
        program = handshake.decode(Program, await stream.read_exactly(handshake.body_length(header)))
    with local_writers.delaying_stop(program.member):  # The program would lose its transaction without the reports.
        while True:
            await stream.write(bytes([processes.is_running(program.process)]))
            await asyncio.sleep(_REPORT_SECONDS)
