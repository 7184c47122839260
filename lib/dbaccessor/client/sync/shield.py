"""Runs an infrequent operation in a new thread, where signal handlers and gevent timeouts cannot interrupt it.

Futures, events and `Thread.start` take their locks in Python code. An exception there leaves a lock held, and hangs
other threads. Name lookups, TLS and asyncio catch OSError, and so would swallow a program's TimeoutError.
"""

from __future__ import annotations

import _thread
import sys
import threading
from collections.abc import Callable

from dbaccessor.support import background_logs, interruptions


def start(work: Callable[[], None]) -> bool:
    """Run `work` in the background. Return False if no thread can start, for example during interpreter shutdown."""
    if sys.is_finalizing():  # Wrapping `work` may import a module, which is no longer possible.
        return False
    try:
        _thread.start_new_thread(background_logs.deferred()(work), ())
    except RuntimeError as error:
        interruptions.reraise_if_from_signal(error)
        return False
    return True


def run[T](work: Callable[[], T]) -> T:
    """Return the result of `work`, or raise its error. It needs a deadline, as it outlives an interrupted caller."""
    results: list[T] = []
    failures: list[BaseException] = []
    running = threading.Lock()

    def execute() -> None:
        try:
            results.append(work())
        except BaseException as error:  # noqa: BLE001
            failures.append(error)
        finally:
            running.release()

    running.acquire()
    if not start(execute):
        return work()
    running.acquire()
    if failures:
        raise failures.pop()
    return results[0]
