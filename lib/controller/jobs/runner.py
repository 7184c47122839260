"""The program of a job's process: imports the job, calls it once, and writes the `Ending` for its supervisor."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import datetime
import errno
import faulthandler
import inspect
import json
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
_CANCEL_SECONDS: Final = 3.0
# The supervisor cuts the error much shorter, but only after it has taken the secrets out.
_MAX_ERROR_CHARACTERS: Final = 200_000


class Stopped(SystemExit):
    """Raised in the job's main thread at SIGTERM, so that its `finally` and `with` blocks run."""


def main(order_file: int, dial: int, ending_file: int, stacks_file: int, lifeline: int) -> None:
    processes.kill_group_at_hangup(lifeline)
    order = Order(**json.loads(os.pread(order_file, os.fstat(order_file).st_size, 0)))
    pid = os.getpid()
    os.close(order_file)
    _prepare(order)
    stacks.dump_at_signal(stacks_file)
    home_mib = shutil.disk_usage(".").total >> 20
    loop = asyncio.Runner()

    def report(ending: Ending) -> None:
        if os.getpid() == pid:  # The job may have forked.
            os.pwrite(ending_file, messages.line(ending), 0)

    try:
        if order.name:
            ending = _run(order, socket.socket(fileno=dial), loop, report)
        else:
            ending = Ending(result=_describe(order))
    except (Stopped, asyncio.CancelledError):
        ending = Ending("it was sent SIGTERM, or its task was cancelled")
    except BaseException as error:  # noqa: BLE001 - Whatever ends the function is the outcome of the run.
        is_full = isinstance(error, OSError) and error.errno == errno.ENOSPC
        hint = f"; a run's home and temporary files share {home_mib} MiB" if is_full else ""
        ending = Ending(_sentence(error)[:_MAX_ERROR_CHARACTERS] + hint)
        traceback.print_exception(error)
    report(ending)
    # Close the loop only now, because that waits for its other tasks and its threads, which may never end.
    with contextlib.suppress(Exception, Stopped):
        # Closing would reset SIGTERM to its default, which skips the job's `atexit` functions.
        loop.get_loop().remove_signal_handler(signal.SIGTERM)
        signal.signal(signal.SIGTERM, _stop)
        loop.close()
    if ending.error is not None or not order.name:
        _flush()
        os._exit(int(ending.error is not None))  # Only a run that went well waits for its threads.


def _prepare(order: Order) -> None:
    faulthandler.enable()
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # A core file would have the secrets.
    os.setpriority(os.PRIO_PROCESS, 0, max(_NICE, os.getpriority(os.PRIO_PROCESS, 0)))
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")  # If memory runs out, the kernel ends jobs first.
    signal.signal(signal.SIGTERM, _stop)
    os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    site.setquit()
    site.addsitedir(order.folder)
    os.environ["PYTHONPATH"] += f"{os.pathsep}{order.folder}"
    del sys.argv[1:]


def _flush() -> None:
    """Write what is left in buffers, which a job gets by replacing a standard stream."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):
            stream.flush()


def _stop(*_: object) -> None:
    raise Stopped(1)


def _run(order: Order, dial: socket.socket, loop: asyncio.Runner, report: Callable[[Ending], None]) -> Ending:
    job = _load(order.entry_points[order.name])
    run = Run(
        order.name,
        order.settings,
        lambda: JobSession(SocketChannel(dial)),
        slot=None if order.slot is None else datetime.datetime.fromtimestamp(order.slot, datetime.UTC),
        previous=order.previous,
        controller=order.controller,
        model=order.model,
        attempt=order.attempt,
    )
    with run.checking_writes() as has_committed_all:
        try:
            if inspect.isawaitable(result := job.call(run)):
                loop.run(_until_stopped(result, lambda: report(Ending()) if has_committed_all() else None))
        except SystemExit as error:
            if error.code not in (None, 0):  # click and argparse end even a good command with sys.exit.
                raise
    return Ending()


async def _until_stopped(result: Awaitable[object], on_return: Callable[[], None]) -> None:
    task = asyncio.ensure_future(result)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    await task
    on_return()
    # End the other tasks now, so that `checking_writes` sees what they leave undone. One of them may refuse to end.
    if others := asyncio.all_tasks() - {asyncio.current_task()}:
        for other in others:
            other.cancel()
        await asyncio.wait(others, timeout=_CANCEL_SECONDS)


def _describe(order: Order) -> dict[str, Any]:
    """Return the definition of each job, after its patches have built an empty database."""
    from controller.jobs import sqlite_channel

    definitions = {name: _load(entry_point).definition for name, entry_point in order.entry_points.items()}
    for name, definition in definitions.items():
        sqlite_channel.apply_patches(Path(os.environ["HOME"], f"{name}.db"), definition.patches)
    return {name: dataclasses.asdict(definition) for name, definition in definitions.items()}


def _load(entry_point: str) -> Job:
    found = pkgutil.resolve_name(entry_point.partition("[")[0].replace(" ", ""))
    if not isinstance(found, Job):
        raise TypeError(f"the entry point {entry_point} is no job: write MODULE:FUNCTION, and put @job above all else")
    return found


def _sentence(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    try:
        text = str(error)
    except Exception:  # noqa: BLE001 - The job's own __str__ may fail.
        text = ""
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
