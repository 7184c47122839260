"""The main program of a job's process: imports the job, calls its function once, and reports the outcome.

The supervisor starts this module with the numbers of five file descriptors. They are the arguments of `main`.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import datetime
import errno
import faulthandler
import inspect
import logging
import os
import pkgutil
import resource
import shutil
import signal
import site
import socket
import sys
import traceback
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from controller.jobs import messages, processes, stacks
from controller.jobs.connection import JobSession
from controller.jobs.decorator import Job
from controller.jobs.messages import Ending, Order
from controller.jobs.run import Run
from controller.jobs.socket_channel import SocketChannel

_NICE: Final = 5
# This limit is high, because truncation could split a secret. The supervisor masks secrets first, and then shortens the
# text.
_MAX_ERROR_CHARACTERS: Final = 200_000


class Stopped(SystemExit):
    """SIGTERM raises this in the job's main thread, so that the job's `finally` and `with` blocks run."""


def main(order_file: int, dial: int, ending_file: int, stacks_file: int, lifeline: int) -> None:
    """Carry out the `Order` in `order_file`, and write the `Ending` into `ending_file`.

    `dial` is the dial socket (`controller.jobs.messages`). `stacks_file` gets the stacks if the run times out.
    `lifeline` is a pipe whose other end closes when the supervisor dies.
    """
    processes.kill_group_at_hangup(lifeline)
    order = messages.read_order(order_file)
    os.close(order_file)
    _prepare_process(order)
    stacks.dump_at_signal(stacks_file)
    runner = _Runner(order, dial, ending_file)
    ending = runner.run()
    runner.report(ending)
    # The loop is closed only after the report, because closing waits for tasks and threads that may never end.
    runner.close_event_loop()
    is_trial = not order.name
    if ending.error is not None or is_trial:
        # An ordinary exit would wait for the job's threads. Only a successful run may have work left in them.
        _flush_standard_streams()
        os._exit(0 if ending.error is None else 1)


class _Runner:
    """Carries out one order in this process."""

    def __init__(self, order: Order, dial: int, ending_file: int) -> None:
        self._order = order
        self._dial = socket.socket(fileno=dial)
        self._ending_file = ending_file
        self._pid = os.getpid()
        self._home_mib = shutil.disk_usage(".").total >> 20
        self._event_loop: asyncio.Runner | None = None  # Only an async function gets one.

    def run(self) -> Ending:
        """Call the job's function, or describe the jobs if the order is a trial. Never raises."""
        try:
            if not self._order.name:
                return Ending(result=_describe_jobs(self._order))
            self._call_function()
        except (Stopped, asyncio.CancelledError):
            return Ending(error="it was sent SIGTERM, or its task was cancelled")
        except BaseException as error:  # noqa: BLE001 - Any exception of the function is the outcome of the run.
            message = _describe_error(error)[:_MAX_ERROR_CHARACTERS]
            if isinstance(error, OSError) and error.errno == errno.ENOSPC:
                message += f"; a run's home and temporary files share {self._home_mib} MiB"
            traceback.print_exception(error)
            return Ending(error=message)
        return Ending()

    def report(self, ending: Ending) -> None:
        """Write the ending for the supervisor. It may replace an earlier report of success, which is never longer."""
        if os.getpid() == self._pid:  # If the job has forked, its children arrive here too.
            os.pwrite(self._ending_file, messages.encode_line(ending), 0)

    def close_event_loop(self) -> None:
        if self._event_loop is None:
            return
        with contextlib.suppress(Exception, Stopped):
            # Closing would reset SIGTERM to its default, which skips the job's `atexit` functions.
            self._event_loop.get_loop().remove_signal_handler(signal.SIGTERM)
            signal.signal(signal.SIGTERM, _raise_stopped)
            self._event_loop.close()

    def _call_function(self) -> None:
        job = _import_job(self._order.entry_points[self._order.name])
        run = self._make_run()
        with run.checking_writes() as has_committed_all:
            try:
                result = job.call(run)
                if inspect.isawaitable(result):
                    self._event_loop = asyncio.Runner()
                    self._event_loop.run(self._await_function(result, has_committed_all))
            except SystemExit as error:
                if error.code not in (None, 0):  # click and argparse end even a successful command with sys.exit.
                    raise

    def _make_run(self) -> Run:
        order = self._order
        slot = None if order.slot is None else datetime.datetime.fromtimestamp(order.slot, datetime.UTC)
        return Run(
            name=order.name,
            settings=order.settings,
            open_session=lambda: JobSession(SocketChannel(self._dial)),
            slot=slot,
            previous=order.previous,
            controller=order.controller,
            model=order.model,
            attempt=order.attempt,
        )

    async def _await_function(self, result: Awaitable[object], has_committed_all: Callable[[], bool]) -> None:
        task = asyncio.ensure_future(result)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        await task
        if has_committed_all():
            self.report(Ending())  # The work is done, and must not be repeated if the run is stopped from now on.
        # Cancel the other tasks here, so that `checking_writes` notices any writes that they leave uncommitted.
        other_tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for other in other_tasks:
            other.cancel()
        if other_tasks:
            await asyncio.wait(other_tasks)


def _prepare_process(order: Order) -> None:
    """Lower this process's priority, and make it look to the job like an ordinary Python program."""
    faulthandler.enable()
    # A core dump would contain the secrets. Only a limit of 1 also stops the kernel from piping it to apport.
    if resource.getrlimit(resource.RLIMIT_CORE)[1] != 0:
        resource.setrlimit(resource.RLIMIT_CORE, (1, 1))
    os.setpriority(os.PRIO_PROCESS, 0, max(_NICE, os.getpriority(os.PRIO_PROCESS, 0)))
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")  # If memory runs out, the kernel then kills jobs first.
    signal.signal(signal.SIGTERM, _raise_stopped)
    os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    site.setquit()  # Python was started without `site`, so the built-in `exit` is missing.
    site.addsitedir(order.folder)
    os.environ["PYTHONPATH"] += f"{os.pathsep}{order.folder}"  # The job's subprocesses need its packages too.
    del sys.argv[1:]


def _raise_stopped(*_: object) -> None:
    raise Stopped(1)


def _flush_standard_streams() -> None:
    """Flush stdout and stderr. Our own are unbuffered, but the job may have replaced them."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            stream.flush()


def _describe_jobs(order: Order) -> dict[str, Any]:
    """Return the definition of each job. Raises ValueError if a job's patches fail on an empty database."""
    from controller.jobs import sqlite_channel

    definitions = {name: _import_job(entry_point).definition for name, entry_point in order.entry_points.items()}
    for name, definition in definitions.items():
        sqlite_channel.apply_patches(Path(os.environ["HOME"], f"{name}.db"), definition.patches)
    return {name: dataclasses.asdict(definition) for name, definition in definitions.items()}


def _import_job(entry_point: str) -> Job:
    target, _, _extras = entry_point.partition("[")
    job = pkgutil.resolve_name(target.replace(" ", ""))
    if not isinstance(job, Job):
        raise TypeError(
            f"the entry point {entry_point} is not a job: use MODULE:FUNCTION, and make @job the outermost decorator"
        )
    return job


def _describe_error(error: BaseException) -> str:
    """Return the class and the message of an exception. A group of exceptions is described by its first one."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    try:
        message = str(error)
    except Exception:  # noqa: BLE001 - The job's own __str__ may fail.
        message = ""
    name = type(error).__name__
    return f"{name}: {message}" if message else name


if __name__ == "__main__":
    main(*[int(argument) for argument in sys.argv[1:]])
