"""Shows where a run was when it timed out.

The supervisor sends `SIGNAL` to the job's process, which then writes the stacks of its threads and asyncio tasks into a
file. The supervisor adds a `summary` of that file to the run's output.
"""

from __future__ import annotations

import faulthandler
import os
import re
import signal
import sys
from collections.abc import Iterator
from typing import Any, Final

# Jobs and their libraries may use SIGUSR1, SIGUSR2 and the first real-time signals themselves.
SIGNAL: Final = signal.SIGRTMIN + 11
MAX_DUMP_BYTES: Final = 1 << 20

# This is less than the size of a run's recorded output, so that some of what the job has printed remains.
_MAX_SUMMARY_CHARACTERS: Final = 3000
# The summary omits the middle of a deep stack, and keeps this many frames at each end.
_OUTER_FRAMES: Final = 5
_INNER_FRAMES: Final = 8
# These frames are the same in every run, and would tell the job's author nothing.
_OUR_FRAME: Final = re.compile(r"<frozen |/controller/jobs/(runner|decorator)\.py|/asyncio/(runners|\w*events)\.py")
_TASK_HEADING: Final = "Task"


def dump_at_signal(file: int) -> None:
    """Make this process write the stacks of all its threads and tasks into `file` when it gets `SIGNAL`.

    faulthandler writes those of the threads, even during a C call that holds the GIL. A waiting coroutine is not on any
    thread's stack, so a handler in Python then adds the tasks.
    """
    signal.signal(SIGNAL, lambda *_: _dump_tasks(file))
    faulthandler.register(SIGNAL, file, all_threads=True, chain=True)


def summary(dump: str, folder: str) -> list[str]:
    """Return the lines that say where the run was. The main thread comes last, and equal stacks appear only once.

    `folder` is the directory that contains the job's package. It is stripped from file paths.
    """
    stacks = [_format_stack(owner, frames) for owner, frames in _parse(dump.replace(f"{folder}/", ""))]
    lines: list[str] = []
    # The stacks are added from the last one backwards, because the last ones matter most if not all of them fit.
    for stack in dict.fromkeys(reversed(stacks)):
        longer = [*stack, *lines]
        if not lines or sum(len(line) for line in longer) <= _MAX_SUMMARY_CHARACTERS:
            lines = longer
    return lines


def _parse(dump: str) -> list[tuple[str, list[str]]]:
    """Return the owner and the frames of each stack: first the other threads, then the tasks, then the main thread."""
    threads = []
    tasks = []
    for block in dump.strip().split("\n\n"):
        if not block:
            continue
        heading, *frames = block.splitlines()
        if heading == _TASK_HEADING:
            tasks.append(("a task", frames))
        else:
            threads.append(("a thread", frames))
    if not threads:
        return tasks
    _, main_frames = threads.pop()  # faulthandler writes the oldest thread last.
    return [*threads, *tasks, ("the main thread", main_frames)]


def _format_stack(owner: str, innermost_first: list[str]) -> tuple[str, ...]:
    frames = [frame for frame in reversed(innermost_first) if not _OUR_FRAME.search(frame)]
    if not frames:
        return ()
    left_out = len(frames) - _OUTER_FRAMES - _INNER_FRAMES
    if left_out > 1:
        frames[_OUTER_FRAMES:-_INNER_FRAMES] = [f"  ({left_out} more calls)"]
    return (f"Stack of {owner} at the timeout (most recent call last):", *frames)


def _dump_tasks(file: int) -> None:
    # The runner has imported asyncio. The supervisor uses this module too, and an import would slow its start down.
    asyncio = sys.modules["asyncio"]
    try:
        tasks = asyncio.all_tasks()
    except RuntimeError:  # No event loop is running.
        return
    distinct_stacks = {tuple(_awaiting_frames(task.get_coro())) for task in tasks}
    for frames in distinct_stacks:
        block = "".join(f"{line}\n" for line in (_TASK_HEADING, *reversed(frames)))
        os.write(file, f"\n{block}".encode(errors="replace"))


def _awaiting_frames(coroutine: Any) -> Iterator[str]:
    """Yield the chain of awaits, in faulthandler's format. `Task.get_stack` would return only the first frame."""
    while frame := getattr(coroutine, "cr_frame", None) or getattr(coroutine, "gi_frame", None):
        yield f'  File "{frame.f_code.co_filename}", line {frame.f_lineno} in {frame.f_code.co_name}'
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "gi_yieldfrom", None)
