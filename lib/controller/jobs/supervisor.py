"""The supervisor of a run, which starts the job's process without privileges and kills it and all its descendants.

A job may run only while its controller holds the job's lease, because another controller starts it afterwards. So
controllerd keeps sending the lease's deadline, and the job must be gone by then, whichever process hangs or dies:

| what happens | what ends the job |
|---|---|
| the job hangs | this process kills it at the deadline, at its timeout, or after a stop |
| controllerd hangs | no later deadline arrives, so this process kills the job at the last one |
| controllerd dies | its socket closes, and this process kills the job at once |
| this process hangs | the kernel kills this process at the deadline (`processes.KillTimer`) |
| this process dies | the kernel kills the group of the job's running process, and systemd kills all other processes |

A scheduled run counts as succeeded once its function returns, so that it is not repeated. Its threads and exit handlers
get the rest of its timeout. If its process does not exit cleanly on its own, or leaves a subprocess running, the run is
also reported as cut off.

`controller.jobs.messages` describes the protocol. All times in this module are those of `processes.boottime`.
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
from controller.jobs.job_log import JobLog
from controller.jobs.messages import Ending, Order
from controller.jobs.redactor import Redactor
from dbaccessor.support import linux
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

# The supervisor checks the job's memory and its progress at this interval.
_TICK_SECONDS: Final = 0.25
# After its timeout, a job has this long to write its stacks, before SIGTERM unwinds them.
_STACKS_SECONDS: Final = 0.5
# Helpers such as multiprocessing's resource tracker exit only after the job's process, and get this long to do so.
_SUBPROCESS_SECONDS: Final = 3.0
# The supervisor waits this long for its order, and for the first deadline.
_ORDER_SECONDS: Final = 30.0
# The supervisor kills the job this long before the deadline, at which the kernel would kill the supervisor.
_EARLY_SECONDS: Final = 0.05
_PATH: Final = "/usr/local/bin:/usr/bin:/bin"
_LEASE_ENDED: Final = Ending(error="the lease has ended", was_stopped=True)
_CONTROLLERD_ENDED: Final = Ending(error="controllerd stopped", was_stopped=True)
_TOLD_TO_STOP: Final = Ending(error="it was told to stop", was_stopped=True)


class Supervisor:
    """Starts a run's process, enforces its limits, and stops it. `control` is the socket to controllerd."""

    def __init__(self, control: socket.socket, order: Order) -> None:
        self._control = control
        self._unfinished_control_line = b""
        self._order = order
        self._redactor = Redactor(order.hidden)
        self._journal = journal.Journal(job=order.name or ", ".join(order.entry_points), model=order.model)
        self._log = JobLog(self._journal, self._redactor)
        self._kill_timer = processes.KillTimer()
        # The job's process writes into these two files.
        self._ending_file = linux.memfd_create("ending")
        self._stacks_file = linux.memfd_create("stacks")
        self._lease_deadline = 0.0  # It is 0 until controllerd has sent the first one.
        self._timeout_at = math.inf
        self._has_announced_return = False
        self._unfinished_programs: list[str] = []  # The subprocesses that have outlived a successful run's process.
        # Once the supervisor has decided to stop the job, these three record why, and when to send each signal.
        self._stop_reason: Ending | None = None
        self._sigterm_at = math.inf
        self._sigkill_at = math.inf
        self._got_sigterm = False
        self._got_sigterm_before_return = False

    def run(self, order_file: int, dial: int) -> Ending:
        """Run the job, and return when none of its processes is left. The two descriptors are passed on to the job."""
        while not self._lease_deadline:
            if not self._read_control():
                return _LEASE_ENDED
        if self._stop_reason is not None:
            return self._stop_reason
        if self._has_lease_ended(processes.boottime()):
            return _LEASE_ENDED
        home = tempfile.mkdtemp(prefix="job-")
        try:
            exit_status = self._run_process(home, order_file, dial)
        finally:
            shutil.rmtree(home, ignore_errors=True)
        ending = self._decide_ending(exit_status)
        if ending.error is not None:
            if ending.was_stopped:
                error = self._log_cause("interrupted", ending.error, journal.WARNING)
            else:
                error = self._log_cause("failed", ending.error, journal.ERROR)
            return Ending(error=error, was_stopped=ending.was_stopped, output=self._log.tail)
        cut_off = ending.cut_off and self._log_cause("cut off after returning", ending.cut_off, journal.ERROR)
        return Ending(result=ending.result, cut_off=cut_off, output=self._log.tail)

    def _run_process(self, home: str, order_file: int, dial: int) -> int:
        """Start the job's process, watch it, and kill what is left of it. Return its exit status."""
        output, output_write_end = os.pipe()
        # The write end stays open until this process exits, which is how the job detects that it has died.
        lifeline, _lifeline_write_end = os.pipe()
        descriptors = (order_file, dial, self._ending_file, self._stacks_file, lifeline)
        process = subprocess.Popen(
            [sys.executable, "-s", "-S", "-P", "-u", "-m", "controller.jobs.runner", *map(str, descriptors)],
            stdin=subprocess.DEVNULL,
            stdout=output_write_end,
            stderr=output_write_end,
            cwd=home,
            env=self._environment(home),
            pass_fds=descriptors,
            start_new_session=True,
        )
        try:
            os.close(lifeline)
            os.set_blocking(output, False)
            self._watch(process.pid, output)
        finally:
            os.killpg(process.pid, signal.SIGKILL)  # The process is not reaped yet, so this id is still its group's.
            self._kill_timer.cancel()
            process.wait()
            processes.kill_descendants()
        with contextlib.suppress(BlockingIOError):
            while data := os.read(output, 1 << 16):
                self._log.feed(data)
        self._log.finish()
        return process.returncode

    def _environment(self, home: str) -> dict[str, str]:
        return {
            **self._order.environment,
            "PATH": _PATH,
            "LANG": "C.UTF-8",
            "HOME": home,
            "TMPDIR": home,
            "USER": "job",
            "PYTHONUNBUFFERED": "1",  # Otherwise, a subprocess that is killed would lose its last lines.
            "PYTHONPATH": os.environ["PYTHONPATH"],
        }

    def _watch(self, pid: int, output: int) -> None:
        """Log the job's output and enforce its limits. Return when the job has ended or must be killed now."""
        control = self._control.fileno()
        process_ended = linux.pidfd_open(pid)
        watched = [control, output, process_ended]
        started_at = processes.boottime()
        self._timeout_at = started_at + (self._order.timeout_seconds or math.inf)
        next_tick_at = started_at + _TICK_SECONDS
        while True:
            wake_at = min(self._lease_deadline - _EARLY_SECONDS, self._sigkill_at, next_tick_at)
            wait_seconds = max(0.0, wake_at - processes.boottime())
            readable, _, _ = select.select(watched, [], [], wait_seconds)
            if process_ended in readable:
                watched.remove(process_ended)
                self._sigkill_at = min(self._sigkill_at, processes.boottime() + _SUBPROCESS_SECONDS)
            if process_ended not in watched:
                self._unfinished_programs = processes.running_programs() if self._has_succeeded() else []
                if not self._unfinished_programs:
                    return
            if control in readable and not self._read_control():
                self._begin_stop(_CONTROLLERD_ENDED)
                return
            now = processes.boottime()
            if self._has_lease_ended(now):
                self._begin_stop(_LEASE_ENDED)
                return
            if now >= self._sigkill_at:
                return
            self._enforce_time_limits(pid, now)
            if now >= next_tick_at:
                processes.reap_orphans(except_pid=pid)
                if processes.use_more_memory_than(self._order.memory_mib << 20):
                    limit = self._order.memory_mib
                    self._stop_reason = Ending(error=f"it exceeded its memory_mib of {limit}")
                    return
                self._announce_return()
                next_tick_at = processes.boottime() + _TICK_SECONDS
            if output in readable:
                self._log.feed(os.read(output, 1 << 12))

    def _has_lease_ended(self, now: float) -> bool:
        return now >= self._lease_deadline - _EARLY_SECONDS

    def _enforce_time_limits(self, pid: int, now: float) -> None:
        """Start stopping a job that has exceeded its timeout, and send SIGTERM when it is due."""
        if now >= self._timeout_at and self._stop_reason is None:
            os.kill(pid, stacks.SIGNAL)
            timed_out = Ending(error=f"it did not finish within its timeout of {self._order.timeout_seconds:g} s")
            self._begin_stop(timed_out, delay_seconds=_STACKS_SECONDS)
        if processes.boottime() >= self._sigterm_at:
            self._got_sigterm = True
            self._got_sigterm_before_return = self._read_reported_ending() is None
            os.killpg(pid, signal.SIGTERM)
            self._sigterm_at = math.inf

    def _announce_return(self) -> None:
        """Tell controllerd if the function has succeeded while its process lives on."""
        if not self._has_announced_return and self._has_succeeded():
            self._has_announced_return = True
            with contextlib.suppress(OSError):
                self._control.send(messages.RETURNED)

    def _begin_stop(self, reason: Ending, delay_seconds: float = 0.0) -> None:
        """Schedule SIGTERM and SIGKILL, unless the job is already being stopped for another reason."""
        if self._stop_reason is None:
            self._stop_reason = reason
            self._sigterm_at = processes.boottime() + delay_seconds
            self._sigkill_at = self._sigterm_at + messages.GRACE_SECONDS

    def _read_control(self) -> bool:
        """Handle the lines that controllerd has sent. Return False if it has closed the socket."""
        try:
            data = self._control.recv(1 << 16)
        except OSError:
            return False
        *lines, self._unfinished_control_line = (self._unfinished_control_line + data).split(b"\n")
        for line in lines:
            if line + b"\n" == messages.STOP:
                self._begin_stop(_TOLD_TO_STOP)
            else:
                self._lease_deadline = float(line)
        if self._lease_deadline:
            # Even if the deadline has passed, this process gets a moment to kill the job itself. Unlike the kernel, it
            # also finds the descendants that have left the job's process group.
            self._kill_timer.set(max(self._lease_deadline, processes.boottime() + _EARLY_SECONDS))
        return bool(data)

    def _read_reported_ending(self) -> Ending | None:
        """Return what the job's process has reported, or None if it has reported nothing valid so far."""
        with contextlib.suppress(ValueError, TypeError):
            reported = Ending(**json.loads(os.pread(self._ending_file, messages.MAX_ENDING_BYTES, 0)))
            # The job can write anything into this file. It must not be able to claim that it was stopped.
            error = None if reported.error is None else str(reported.error)
            return Ending(error=error, was_stopped=False, result=reported.result)
        return None

    def _has_succeeded(self) -> bool:
        """Return whether a scheduled run returned on its own. A run that returns after SIGTERM may be incomplete."""
        if not self._order.ends_at_return or self._got_sigterm_before_return:
            return False
        reported = self._read_reported_ending()
        return reported is not None and reported.error is None

    def _decide_ending(self, exit_status: int) -> Ending:
        """Combine the job's own report, the supervisor's reason to stop it, and its exit status."""
        reported = self._read_reported_ending()
        unclean_end = self._stop_reason or Ending(error=_describe_exit(exit_status))
        if reported is not None and self._has_succeeded():
            # SIGTERM ends Python's wait for its threads, and the exit status is 0 nevertheless.
            if self._got_sigterm or exit_status != 0:
                return Ending(result=reported.result, cut_off=unclean_end.error)
            return Ending(result=reported.result, cut_off=_describe_unfinished(self._unfinished_programs))
        if self._stop_reason is None and reported is not None and (reported.error is not None or exit_status == 0):
            return reported
        return unclean_end

    def _log_cause(self, outcome: str, cause: str, priority: int) -> str:
        """Log the stacks and the cause of a run that did not end cleanly. Return the cause with secrets masked."""
        dump = os.pread(self._stacks_file, stacks.MAX_DUMP_BYTES, 0).decode(errors="replace")
        self._log.append(stacks.summary(dump, self._order.folder), journal.ERROR)
        cause = plain(self._redactor.redact(cause), MAX_REASON_CHARACTERS)
        self._journal.write(f"{outcome}: {cause}", priority)
        return cause


def _describe_exit(status: int) -> str:
    if status < 0:
        return f"its process was killed by signal {-status} ({signal.strsignal(-status)})"
    return f"its process exited with status {status}"


def _describe_unfinished(programs: list[str]) -> str | None:
    if not programs:
        return None
    return f"it left subprocesses running ({', '.join(programs)}); wait for them or stop them before returning"


def main() -> None:
    """Receive an order on standard input, which is a socket. Carry it out, and respond with its ending."""
    control = socket.socket(fileno=0)
    control.settimeout(_ORDER_SECONDS)
    _, descriptors, _, _ = socket.recv_fds(control, bufsize=1, maxfds=2)
    if len(descriptors) != 2:
        return  # controllerd has exited in the meantime.
    order_file, dial = descriptors
    order = messages.read_order(order_file)
    try:
        processes.confine(f"{order.name} {order.model}")
        for folder in (order.folder, os.environ["PYTHONPATH"]):
            if not os.access(folder, os.R_OK | os.X_OK):
                raise OSError(f"user {os.getuid()} cannot read {folder}: start controllerd with a different --jobs-dir")
        ending = Supervisor(control, order).run(order_file, dial)
    except OSError as error:
        ending = Ending(error=f"its process cannot be started: {error}")
    with contextlib.suppress(OSError):
        control.sendall(messages.encode_line(ending))


if __name__ == "__main__":
    main()
