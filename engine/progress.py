"""Names each step of a build, and repeats it while it lasts, because silence looks like a hang."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

Say = Callable[[str], None]

_REPEAT_SECONDS = 10.0


@contextlib.contextmanager
def steps(say: Say, first: str) -> Iterator[Say]:
    """Yield a function that begins the next step. The step `first` is named only if it lasts."""
    current = first
    started = time.monotonic()
    ended = threading.Event()

    def begin(step: str) -> None:
        nonlocal current
        current = step
        say(step)

    def repeat() -> None:
        while not ended.wait(_REPEAT_SECONDS):
            say(f"still {current}, after {time.monotonic() - started:.0f} s")

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield begin
    finally:
        ended.set()
        thread.join()
