"""Shows the progress of a backup or restore as one line on a terminal. Nothing is written to logs or pipes."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from collections.abc import Iterator
from typing import Final

from dbaccessor.support.sanitize import plain

_REDRAW_SECONDS: Final = 0.25
_ERASE_LINE: Final = "\r\x1b[K"


class Progress:
    """A command's current step. Any thread may set it."""

    def __init__(self) -> None:
        self.text = ""

    def set(self, step: str, done_bytes: int = 0, total_bytes: int = 0) -> None:
        if total_bytes:
            self.text = f"{step}: {100 * done_bytes // total_bytes}% of {total_bytes / 2**20:.1f} MiB"
        elif done_bytes:
            self.text = f"{step}: {done_bytes / 2**20:.1f} MiB"
        else:
            self.text = step


@contextlib.contextmanager
def on_terminal(first_step: str) -> Iterator[Progress]:
    """Show the progress on stderr while the block runs, and erase it afterwards."""
    progress = Progress()
    progress.set(first_step)
    if not sys.stderr.isatty() or os.environ.get("TERM") == "dumb":
        yield progress
        return
    start_time = time.monotonic()
    finished = threading.Event()

    def redraw() -> None:
        while not finished.wait(_REDRAW_SECONDS):
            _draw(f"{progress.text} ({time.monotonic() - start_time:.0f} s)")

    _draw(first_step)
    thread = threading.Thread(target=redraw, name="progress", daemon=True)
    thread.start()
    try:
        yield progress
    finally:
        finished.set()
        thread.join()
        _draw("")


def _draw(text: str) -> None:
    with contextlib.suppress(OSError):  # A closed terminal must not fail the command.
        columns = os.get_terminal_size(sys.stderr.fileno()).columns or 80
        print(_ERASE_LINE + plain(text)[: columns - 1], end="", file=sys.stderr, flush=True)
