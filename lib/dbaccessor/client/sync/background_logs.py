"""Keeps the client's background threads out of the program's log handlers.

A handler may write to the database. It then holds its lock while it waits for one of these threads. If that thread
logged by itself, each would wait for the other for ever. So a further thread passes their records to the handlers.
"""

from __future__ import annotations

import _thread
import collections
import contextlib
import logging
import os
import sys
import threading
import time
from collections.abc import Iterator
from typing import Final

_MAX_RECORDS: Final = 10_000
_PAUSE_SECONDS: Final = 0.005
_PACKAGES: Final = ("asyncio", "dbaccessor")

_threads: set[int] = set()
_records: collections.deque[logging.LogRecord] = collections.deque(maxlen=_MAX_RECORDS)
# Has one entry while a thread passes records on. Unlike a lock, it works between gevent's threads too.
_turn: dict[str, object] = {}


@contextlib.contextmanager
def deferred() -> Iterator[None]:
    """Let this thread's records reach the handlers from another thread. This covers the loggers of `watch_loggers`."""
    thread = threading.get_ident()
    _threads.add(thread)
    try:
        yield
    finally:
        _threads.discard(thread)


def watch_loggers() -> None:
    """Cover the loggers that asyncio and this package have by now."""
    for name, logger in logging.root.manager.loggerDict.copy().items():
        if isinstance(logger, logging.Logger) and name.partition(".")[0] in _PACKAGES:
            watch(logger)


def watch(logger: logging.Logger) -> logging.Logger:
    if _admit not in logger.filters:
        logger.filters.insert(0, _admit)  # The program's own filters run once, in the other thread.
    return logger


def flush(seconds: float) -> None:
    """Wait until the handlers have got all records, but at most so many seconds."""
    deadline = time.monotonic() + seconds
    while (_records or _turn) and time.monotonic() < deadline:
        if _turn or _start():
            time.sleep(_PAUSE_SECONDS)
        else:
            _pass_on()


def _admit(record: logging.LogRecord) -> bool:
    if threading.get_ident() not in _threads:
        return True
    _records.append(record)
    if not _turn:
        _start()
    return False


def _start() -> bool:
    """Return False if no thread can start, as while the interpreter exits."""
    with contextlib.suppress(RuntimeError):
        return not sys.is_finalizing() and bool(_thread.start_new_thread(_pass_on, ()))
    return False


def _pass_on() -> None:
    own = object()
    while _records and _turn.setdefault("owner", own) is own:
        try:
            with contextlib.suppress(Exception):  # A filter or handler of the program must not hold up later records.
                record = _records.popleft()
                logging.getLogger(record.name).handle(record)
        finally:
            _turn.clear()


def _forget() -> None:
    _threads.clear()
    _records.clear()
    _turn.clear()


os.register_at_fork(after_in_child=_forget)
