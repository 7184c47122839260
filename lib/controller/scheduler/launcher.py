"""Starts the supervisor of a run, passes it the lease's deadlines, and returns when the job's processes are gone."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import socket
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

import msgspec

from controller.jobs import messages
from controller.jobs.messages import Ending, Order
from controller.leases.clock import Clock
from controller.scheduler.cache import PYTHON, Cache
from dbaccessor.support import decoding
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

_TICK_SECONDS: Final = 0.1
_KILL_SECONDS: Final = 0.2
_NO_ANSWER: Final = "its supervisor has ended without an answer, perhaps for lack of memory: see the journal"


class Launcher:
    """Starts the supervisor of each run.

    With `activation`, systemd starts a supervisor for each connection to that socket. Else this process does.
    """

    def __init__(self, cache: Cache, activation: Path | None) -> None:
        self.cache = cache
        self._activation = activation

    async def run(
        self,
        order: Order,
        dial: socket.socket,
        seconds_left: Callable[[], float],
        must_stop: Callable[[], bool],
        on_return: Callable[[], None] = lambda: None,
    ) -> Ending:
        """Run the order for as long as `seconds_left` allows. Cancelling this kills the job, but does not wait."""
        try:
            async with self._supervisor() as control:
                with open(os.memfd_create("order"), "wb", buffering=0) as file:  # noqa: ASYNC230, PTH123 - In memory.
                    file.write(messages.encode_line(order))
                    socket.send_fds(control, [b"."], [file.fileno(), dial.fileno()])
                answer = await _attend(control, seconds_left, must_stop, on_return)
        except OSError as error:
            return Ending(f"its process cannot be started: {error}")
        try:
            ending = decoding.from_json(answer, Ending)
        except msgspec.DecodeError:
            return Ending(_NO_ANSWER, was_stopped=must_stop() or seconds_left() <= 0)
        reason = ending.error and plain(ending.error, MAX_REASON_CHARACTERS)
        return Ending(reason, ending.was_stopped, ending.result, ending.output[-messages.MAX_OUTPUT_CHARACTERS :])

    @contextlib.asynccontextmanager
    async def _supervisor(self) -> AsyncIterator[socket.socket]:
        if self._activation is not None:
            with socket.socket(socket.AF_UNIX) as control:
                control.setblocking(False)
                try:
                    control.connect(str(self._activation))  # A unix socket connects at once, or not at all.
                except OSError as error:
                    raise OSError(f"{self._activation}: {error.strerror}; see systemctl status for it") from error
                yield control
            return
        control, other = socket.socketpair()
        with control:
            with other:
                process = await asyncio.create_subprocess_exec(
                    *(PYTHON, "-s", "-S", "-P", "-m", "controller.jobs.supervisor"),
                    stdin=other.fileno(),
                    stdout=asyncio.subprocess.DEVNULL,
                    cwd="/",
                    env={"PYTHONPATH": str(self.cache.runtime)},
                    start_new_session=True,
                )
            control.setblocking(False)
            try:
                yield control
            finally:
                control.close()
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(process.wait(), messages.GRACE_SECONDS)


async def _attend(
    control: socket.socket,
    seconds_left: Callable[[], float],
    must_stop: Callable[[], bool],
    on_return: Callable[[], None],
) -> bytes:
    """Return the supervisor's answer. Without one, return b"" once it has died, or its last deadline has passed."""
    boottime = Clock().boottime
    reading = asyncio.ensure_future(_read_answer(control, on_return))
    promised = 0.0
    sent = 0.0
    last_until = math.inf
    try:
        while not reading.done():
            now = boottime()
            lines = b""
            if last_until == math.inf and must_stop():
                last_until = now + messages.GRACE_SECONDS + _KILL_SECONDS
                lines = messages.STOP
            if abs((until := min(now + seconds_left(), last_until)) - sent) > 0.01 and (until > now or sent > now):
                promised = max(promised, until)
                sent = until
                lines = messages.deadline_line(until) + lines
            if now > promised + _KILL_SECONDS:
                return b""
            with contextlib.suppress(OSError):  # The supervisor has ended, or it hangs until its last deadline.
                control.send(lines)
            await asyncio.wait([reading], timeout=_TICK_SECONDS)
        return reading.result()
    finally:
        reading.cancel()
        await asyncio.wait([reading])


async def _read_answer(control: socket.socket, on_return: Callable[[], None]) -> bytes:
    answer = b""
    with contextlib.suppress(OSError):
        while not answer.endswith(b"\n") and (data := await asyncio.get_running_loop().sock_recv(control, 1 << 16)):
            answer = (answer + data)[-messages.MAX_ENDING_BYTES :]
            if answer == messages.RETURNED:
                on_return()
    return answer
