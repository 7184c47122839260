"""Starts a run's supervisor, keeps it informed of the lease deadline, and waits for the run to finish.

`controller.jobs.supervisor` is the other side, and `controller.jobs.messages` describes the protocol.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import math
import socket
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

import msgspec

from controller.jobs import messages
from controller.jobs.messages import Ending, Order
from controller.leases.clock import Clock
from controller.scheduler.cache import PYTHON, Cache
from dbaccessor.support import decoding, linux
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

_TICK_SECONDS: Final = 0.1
# Killing a job's processes may take this long.
_KILL_SECONDS: Final = 0.2
# The deadline is recomputed on each tick. A difference smaller than this is only jitter.
_MIN_DEADLINE_CHANGE_SECONDS: Final = 0.01
_NO_RESULT: Final = "its supervisor exited without a result, possibly because it ran out of memory: see the journal"


class Launcher:
    """Starts a supervisor for each run.

    Under the charm, `activation` is the path of a socket, and systemd starts a supervisor for each connection to it.
    Without that socket, the supervisor is a child of this process.
    """

    def __init__(self, cache: Cache, activation: Path | None) -> None:
        self.cache = cache
        self._activation = activation

    async def run(
        self,
        order: Order,
        dial: socket.socket,
        *,
        seconds_left: Callable[[], float],
        must_stop: Callable[[], bool],
        on_return: Callable[[], None] = lambda: None,
    ) -> Ending:
        """Carry out an order, and return when the job's processes are gone.

        - `dial` is the socket through which the job opens connections to its database. `broker.serving` provides it.
        - `seconds_left` returns how long the job may still run. When the time is up, the job is killed.
        - `must_stop` returns True to end the job gracefully: with SIGTERM, and some seconds later with SIGKILL.
        - `on_return` is called if the run has succeeded, but its process has not ended yet.

        Cancelling this call kills the job too, but does not wait until its processes are gone.
        """
        try:
            async with self._start_supervisor() as control:
                _send_order(control, order, dial)
                response = await _await_response(control, _Deadlines(seconds_left, must_stop), on_return)
        except OSError as error:
            return Ending(error=f"its process cannot be started: {error}")
        try:
            ending = decoding.from_json(response, Ending)
        except msgspec.DecodeError:
            if response.startswith(messages.RETURNED):  # The supervisor was lost, but only after the function returned.
                return Ending(cut_off=_NO_RESULT)
            return Ending(error=_NO_RESULT, was_stopped=must_stop() or seconds_left() <= 0)
        return _sanitize(ending)

    def _start_supervisor(self) -> contextlib.AbstractAsyncContextManager[socket.socket]:
        """Return a context with the socket to a new supervisor. Closing that socket makes it kill the job and exit."""
        if self._activation is not None:
            return _start_through_systemd(self._activation)
        return _start_as_child(self.cache.runtime)


@contextlib.asynccontextmanager
async def _start_through_systemd(activation: Path) -> AsyncIterator[socket.socket]:
    with socket.socket(socket.AF_UNIX) as control:
        control.setblocking(False)
        try:
            control.connect(str(activation))  # A Unix socket connects immediately or not at all.
        except OSError as error:
            raise OSError(f"{activation}: {error.strerror}; check the socket with systemctl status") from error
        yield control


@contextlib.asynccontextmanager
async def _start_as_child(runtime: Path) -> AsyncIterator[socket.socket]:
    command = (PYTHON, "-s", "-S", "-P", "-m", "controller.jobs.supervisor")
    control, supervisors_end = socket.socketpair()
    with control:
        with supervisors_end:
            process = await asyncio.create_subprocess_exec(
                *command,
                stdin=supervisors_end.fileno(),
                stdout=asyncio.subprocess.DEVNULL,
                cwd="/",
                env={"PYTHONPATH": str(runtime)},
                start_new_session=True,
            )
        control.setblocking(False)
        try:
            yield control
        finally:
            control.close()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(process.wait(), messages.GRACE_SECONDS)


def _send_order(control: socket.socket, order: Order, dial: socket.socket) -> None:
    # The order contains secrets, so its file exists only in memory.
    with open(linux.memfd_create("order"), "wb", buffering=0) as file:  # noqa: PTH123
        file.write(messages.encode_line(order))
        socket.send_fds(control, buffers=[b"."], fds=[file.fileno(), dial.fileno()])


class _Deadlines:
    """Decides when to send a supervisor a new deadline or a stop request. Times are on CLOCK_BOOTTIME."""

    def __init__(self, seconds_left: Callable[[], float], must_stop: Callable[[], bool]) -> None:
        self._seconds_left = seconds_left
        self._must_stop = must_stop
        self._last_sent = 0.0
        # A new deadline can be earlier than the one before it, but a supervisor that hangs does not read the new one.
        self._furthest_sent = 0.0
        self._end_of_stop = math.inf  # Once the job has been told to stop, no deadline may be later than this.

    def next_lines(self, now: float) -> bytes:
        """Return the lines that must be sent now. Usually, there are none."""
        stop_line = b""
        if self._end_of_stop == math.inf and self._must_stop():
            self._end_of_stop = now + messages.GRACE_SECONDS + _KILL_SECONDS
            stop_line = messages.STOP
        deadline = min(now + self._seconds_left(), self._end_of_stop)
        has_changed = abs(deadline - self._last_sent) > _MIN_DEADLINE_CHANGE_SECONDS
        have_both_passed = deadline <= now and self._last_sent <= now
        if not has_changed or have_both_passed:
            return stop_line
        self._last_sent = deadline
        self._furthest_sent = max(self._furthest_sent, deadline)
        return messages.deadline_line(deadline) + stop_line

    def have_all_passed(self, now: float) -> bool:
        """Return whether the job is certainly gone, because the kernel kills it at its deadline."""
        return now > self._furthest_sent + _KILL_SECONDS


async def _await_response(control: socket.socket, deadlines: _Deadlines, on_return: Callable[[], None]) -> bytes:
    """Send deadlines until the supervisor responds. The response is incomplete if the supervisor dies or hangs."""
    clock = Clock()
    response = bytearray()
    reading = asyncio.ensure_future(_read_response(control, response, on_return))
    try:
        while not reading.done():
            now = clock.boottime()
            lines = deadlines.next_lines(now)
            if deadlines.have_all_passed(now):
                return bytes(response)
            with contextlib.suppress(OSError):  # The supervisor has exited, or is hung until its last deadline.
                control.send(lines)
            await asyncio.wait([reading], timeout=_TICK_SECONDS)
        reading.result()
        return bytes(response)
    finally:
        reading.cancel()
        await asyncio.wait([reading])


async def _read_response(control: socket.socket, response: bytearray, on_return: Callable[[], None]) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):
        while not response.endswith(b"\n"):
            data = await loop.sock_recv(control, 1 << 16)
            if not data:
                break
            response[:] = (response + data)[-messages.MAX_ENDING_BYTES :]
            if response == messages.RETURNED:
                on_return()


def _sanitize(ending: Ending) -> Ending:
    """Sanitize and truncate an ending's strings. The supervisor runs as the job's user, so it is untrusted too."""
    error = None if ending.error is None else plain(ending.error, MAX_REASON_CHARACTERS)
    cut_off = None if ending.cut_off is None else plain(ending.cut_off, MAX_REASON_CHARACTERS)
    output = ending.output[-messages.MAX_OUTPUT_CHARACTERS :]
    return dataclasses.replace(ending, error=error, cut_off=cut_off, output=output)
