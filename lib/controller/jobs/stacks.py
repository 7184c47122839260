"""The stacks of a run that hangs: the job's process writes them at a signal, and its supervisor shortens them."""

from __future__ import annotations

import faulthandler
import os
import re
import signal
import sys
from collections.abc import Iterator
from typing import Any, Final

# Jobs and their libraries may use SIGUSR1, SIGUSR2 and the first real-time signals.
SIGNAL: Final = signal.SIGRTMIN + 11
MAX_DUMP_BYTES: Final = 1 << 20

# This leaves a part of a run's recorded output to what the job has printed.
_MAX_CHARACTERS: Final = 3000
_OUTER_FRAMES: Final = 5
_INNER_FRAMES: Final = 8
_OWN_FRAME: Final = re.compile(r"<frozen |/controller/jobs/(runner|decorator)\.py|/asyncio/(runners|\w*events)\.py")


def dump_at_signal(file: int) -> None:
    """Write the stacks of all threads and tasks to this file at `SIGNAL`.

    faulthandler writes those of the threads, even during a C call that holds the GIL. A waiting coroutine is on no
    thread's stack, so a handler in Python follows.
    """
    signal.signal(SIGNAL, lambda *_: _dump_tasks(file))
    faulthandler.register(SIGNAL, file, all_threads=True, chain=True)


def summary(dump: str, folder: str) -> list[str]:
    """Return the lines that say where the run was, with the main thread last. `folder` has the job's package."""
    blocks = [block.splitlines() for block in dump.replace(f"{folder}/", "").strip().split("\n\n") if block]
    tasks = [("a task", frames) for head, *frames in blocks if head == "Task"]
    threads = [frames for head, *frames in blocks if head != "Task"]  # The oldest thread is the last.
    named = [("a thread", frames) for frames in threads[:-1]] + tasks
    named += [("the main thread", frames) for frames in threads[-1:]]
    lines: list[str] = []
    for stack in dict.fromkeys(_stack(name, frames) for name, frames in reversed(named)):
        if not lines or sum(map(len, (*stack, *lines))) <= _MAX_CHARACTERS:
            lines[:0] = stack
    return lines


def _stack(name: str, innermost_first: list[str]) -> tuple[str, ...]:
    frames = [frame for frame in reversed(innermost_first) if not _OWN_FRAME.search(frame)]
    if (left_out := len(frames) - _OUTER_FRAMES - _INNER_FRAMES) > 1:
        frames[_OUTER_FRAMES:-_INNER_FRAMES] = [f"  ({left_out} more calls)"]
    return (f"Stack of {name} at the timeout (most recent call last):", *frames) if frames else ()


def _dump_tasks(file: int) -> None:
    try:
        tasks = sys.modules["asyncio"].all_tasks()  # An import would slow down the start of the supervisor.
    except RuntimeError:  # No event loop runs.
        return
    for frames in {tuple(_awaiting_frames(task.get_coro())) for task in tasks}:
        os.write(file, "\n".join(["", "Task", *reversed(frames), ""]).encode(errors="replace"))


def _awaiting_frames(coroutine: Any) -> Iterator[str]:
    """Yield the chain of awaits in faulthandler's format. `Task.get_stack` has only its first frame."""
    while frame := getattr(coroutine, "cr_frame", None) or getattr(coroutine, "gi_frame", None):
        yield f'  File "{frame.f_code.co_filename}", line {frame.f_lineno} in {frame.f_code.co_name}'
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "gi_yieldfrom", None)
