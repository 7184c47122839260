"""The supervisor of one run: starts the job's process without privileges, and ends it with all its descendants.

The job must be gone by the deadline of its lease, whatever hangs:

| what hangs or dies | what ends the job |
|---|---|
| the job | this process kills it at the deadline, at its timeout, or after a stop |
| controllerd hangs | no later deadline arrives |
| controllerd dies | its socket closes, and this process kills the job at once |
| this process hangs | the kernel kills it at the deadline (`processes.KillTimer`) |
| this process dies | the kernel kills the job's process group, and systemd whatever has left that group |

A scheduled run has succeeded once its function has returned, however its process ends afterwards.

`controller.jobs.messages` has the protocol.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from typing import Final

from controller.jobs import journal, messages, processes, stacks
from controller.jobs.job_log import JobLog, Redactor
from controller.jobs.messages import Ending, Order
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

_TICK_SECONDS: Final = 0.25
# After its timeout, a job has this long to write its stacks, before SIGTERM unwinds them.
_STACKS_SECONDS: Final = 0.5
# After its function has returned, the threads and exit handlers of a scheduled run have this long to end.
_LINGER_SECONDS: Final = 10.0
_ORDER_SECONDS: Final = 30.0
# This process kills the job so long before the kernel would kill this process.
_EARLY_SECONDS: Final = 0.05
_PATH: Final = "/usr/local/bin:/usr/bin:/bin"
_LEASE_ENDED: Final = Ending("the lease has ended", was_stopped=True)
_LINGERED: Final = (
    "the function has returned, but its process did not end, and was stopped: if its threads have work to finish, join"
    " them before the function returns"
)


class Supervisor:
    """Starts the process of one run, watches its limits, and ends it."""

    def __init__(self, control: socket.socket, order: Order) -> None:
        self._control = control
        self._order = order
        self._redactor = Redactor(order.hidden)
        self._journal = journal.Journal(order.name or ", ".join(order.entry_points), order.model)
        self._log = JobLog(self._journal, self._redactor)
        self._timer = processes.KillTimer()
        self._unread = b""
        self._deadline = 0.0
        self._kill_at = math.inf
        self._verdict: Ending | None = None  # Why this process has told the job to stop.
        self._ending_file = os.memfd_create("ending")
        self._was_signalled = False  # Whether the function got SIGTERM before it had ended.

    def run(self, order_file: int, dial: int) -> Ending:
        """Return when no process of the job is left."""
        while not self._deadline:
            if not self._read_control():
                return _LEASE_ENDED
        if self._verdict is not None or self._deadline - _EARLY_SECONDS <= processes.boottime():
            return self._verdict or _LEASE_ENDED
        home = tempfile.mkdtemp(prefix="job-")
        stacks_file = os.memfd_create("stacks")
        try:
            status = self._run_process(home, (order_file, dial, self._ending_file, stacks_file))
        finally:
            shutil.rmtree(home, ignore_errors=True)
        ending = self._judge(status)
        if ending.error is None:
            return Ending(result=ending.result, output=self._log.tail)
        dump = os.pread(stacks_file, stacks.MAX_DUMP_BYTES, 0).decode(errors="replace")
        self._log.append(stacks.summary(dump, self._order.folder), journal.ERROR)
        error = plain(self._redactor.redact(ending.error), MAX_REASON_CHARACTERS)
        if ending.was_stopped:
            self._journal.write(f"interrupted: {error}", journal.WARNING)
        else:
            self._journal.write(f"failed: {error}", journal.ERROR)
        return Ending(error, ending.was_stopped, output=self._log.tail)

    def _run_process(self, home: str, files: tuple[int, ...]) -> int:
        (output, printed) = os.pipe()
        (lifeline, _held_until_exit) = os.pipe()
        fixed_variables = {"PATH": _PATH, "LANG": "C.UTF-8", "HOME": home, "TMPDIR": home, "USER": "job"}
        fixed_variables["PYTHONUNBUFFERED"] = "1"  # A subprocess that is killed would lose its last lines.
        process = subprocess.Popen(
            [sys.executable, "-s", "-S", "-P", "-u", "-m", "controller.jobs.runner", *map(str, (*files, lifeline))],
            stdin=subprocess.DEVNULL,
            stdout=printed,
            stderr=printed,
            cwd=home,
            env={**self._order.environment, **fixed_variables, "PYTHONPATH": os.environ["PYTHONPATH"]},
            pass_fds=(*files, lifeline),
            start_new_session=True,
        )
        try:
            os.close(lifeline)
            os.set_blocking(output, False)
            self._watch(process.pid, output)
        finally:
            os.killpg(process.pid, signal.SIGKILL)  # The process is not reaped yet, so the group is still the job's.
            self._timer.set(0)
            process.wait()
            processes.kill_descendants()
        with contextlib.suppress(BlockingIOError):
            while data := os.read(output, 1 << 16):
                self._log.feed(data)
        self._log.finish()
        if self._verdict is not None and self._has_succeeded():
            self._log.append([_LINGERED], journal.WARNING)
        return process.returncode

    def _watch(self, pid: int, output: int) -> None:
        """Return when the job's process has ended, or must be killed."""
        control = self._control.fileno()
        ended = os.pidfd_open(pid)
        now = processes.boottime()
        too_long_at = now + (self._order.timeout_seconds or math.inf)
        look_at = now + _TICK_SECONDS
        tell_at = 0.0  # The earliest time for SIGTERM.
        lingers_at = math.inf
        while True:
            until = min(self._deadline - _EARLY_SECONDS, self._kill_at, look_at)
            ready = select.select([control, output, ended], [], [], max(0.0, until - processes.boottime()))[0]
            if ended in ready:
                return
            is_connected = control not in ready or self._read_control()
            now = processes.boottime()
            if not is_connected or now >= self._deadline - _EARLY_SECONDS:
                self._verdict = self._verdict or (_LEASE_ENDED if is_connected else Ending("controllerd ended", True))
                return
            if now >= self._kill_at:
                return
            if now >= too_long_at and self._verdict is None:
                self._stop(Ending(f"it has not ended within its timeout of {self._order.timeout_seconds:g} s"))
                os.kill(pid, stacks.SIGNAL)
                tell_at = now + _STACKS_SECONDS
                self._kill_at += _STACKS_SECONDS
            if now >= lingers_at:
                self._stop(Ending(_LINGERED))
            if self._verdict is not None and now >= tell_at:
                self._was_signalled = self._written() is None
                os.killpg(pid, signal.SIGTERM)
                tell_at = math.inf
            if now >= look_at:
                processes.reap_orphans(but=pid)
                if processes.use_more_memory_than(self._order.memory_mib << 20):
                    self._verdict = Ending(f"it has used more than its memory_mib of {self._order.memory_mib}")
                    return
                if lingers_at == math.inf and self._has_succeeded():
                    lingers_at = now + _LINGER_SECONDS
                    with contextlib.suppress(OSError):
                        self._control.send(messages.RETURNED)
                look_at = processes.boottime() + _TICK_SECONDS
            if output in ready:
                self._log.feed(os.read(output, 1 << 12))

    def _stop(self, verdict: Ending) -> None:
        if self._verdict is None:
            self._verdict = verdict
            self._kill_at = processes.boottime() + messages.GRACE_SECONDS

    def _read_control(self) -> bool:
        """Take what controllerd has sent. Return False if it has closed the socket."""
        try:
            data = self._control.recv(1 << 16)
        except OSError:
            return False
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            if line + b"\n" == messages.STOP:
                self._stop(Ending("it was told to stop", was_stopped=True))
            else:
                self._deadline = float(line)
        if self._deadline:
            # A deadline that has passed already leaves the killing to this process, which also finds the descendants.
            self._timer.set(max(self._deadline, processes.boottime() + _EARLY_SECONDS))
        return bool(data)

    def _written(self) -> Ending | None:
        """Return how the function has ended, None if the job's process has not written that."""
        with contextlib.suppress(ValueError, TypeError):
            said = Ending(**json.loads(os.pread(self._ending_file, messages.MAX_ENDING_BYTES, 0)))
            return Ending(said.error and str(said.error), False, said.result)
        return None

    def _has_succeeded(self) -> bool:
        """Return whether a scheduled run has returned by itself. After SIGTERM, its work may be half done."""
        if not self._order.ends_at_return or self._was_signalled:
            return False
        return (said := self._written()) is not None and said.error is None

    def _judge(self, status: int) -> Ending:
        said = self._written()
        if said is not None and self._has_succeeded():
            return said
        if self._verdict is not None:
            return self._verdict
        if said is not None and (said.error is not None or status == 0):
            return said
        if status < 0:
            return Ending(f"its process was ended by signal {-status} ({signal.strsignal(-status)})")
        return Ending(f"its process has exited with status {status}")


def main() -> None:
    control = socket.socket(fileno=0)
    control.settimeout(_ORDER_SECONDS)
    _, descriptors, _, _ = socket.recv_fds(control, 1, 2)
    if len(descriptors) != 2:
        return  # controllerd has ended meanwhile.
    order_file, dial = descriptors
    order = Order(**json.loads(os.pread(order_file, os.fstat(order_file).st_size, 0)))
    try:
        processes.confine()
        for folder in (order.folder, os.environ["PYTHONPATH"]):
            if not os.access(folder, os.R_OK | os.X_OK):
                raise OSError(f"user {os.getuid()} cannot read {folder}: give controllerd another --jobs-dir")
        ending = Supervisor(control, order).run(order_file, dial)
    except OSError as error:
        ending = Ending(f"its process cannot be started: {error}")
    with contextlib.suppress(OSError):
        control.sendall(messages.line(ending))


if __name__ == "__main__":
    main()
