"""Keeps the client's background threads out of the program's log handlers.

A handler may write to the database, and then holds its lock while it waits for one of these threads. If that thread
logged directly, the two would deadlock, so a separate thread passes their records to the handlers.
"""

from __future__ import annotations

import _thread
import collections
import contextlib
import logging
import sys
import threading
import time
from collections.abc import Iterator
from typing import Final

from dbaccessor.support import fork_hooks
from dbaccessor.support.log_stream import DROPPED

_MAX_RECORDS: Final = 10_000
_PAUSE_SECONDS: Final = 0.005
_PACKAGES: Final = ("asyncio", "dbaccessor")

_threads: set[int] = set()
_records: collections.deque[logging.LogRecord] = collections.deque(maxlen=_MAX_RECORDS)
# Contains one entry while a thread is forwarding records. Unlike a lock, this also works across gevent's threads.
_forwarder: dict[str, object] = {}
_dropped_count = 0


@contextlib.contextmanager
def deferred() -> Iterator[None]:
    """Forward this thread's records to the handlers from another thread. Applies to the loggers of `watch_loggers`."""
    thread = threading.get_ident()
    _threads.add(thread)
    try:
        yield
    finally:
        _threads.discard(thread)


def watch_loggers() -> None:
    """Install the deferring filter on all existing asyncio and dbaccessor loggers."""
    for name, logger in logging.root.manager.loggerDict.copy().items():
        if isinstance(logger, logging.Logger) and name.partition(".")[0] in _PACKAGES:
            watch(logger)


def watch(logger: logging.Logger) -> logging.Logger:
    if _filter_record not in logger.filters:
        logger.filters.insert(0, _filter_record)  # The program's own filters run once, in the other thread.
    return logger


def flush(seconds: float) -> None:
    """Wait up to `seconds` until all records have reached the handlers."""
    deadline = time.monotonic() + seconds
    while (_records or _forwarder) and time.monotonic() < deadline:
        if _forwarder or _start():
            time.sleep(_PAUSE_SECONDS)
        else:
            _forward_records()


def _filter_record(record: logging.LogRecord) -> bool:
    global _dropped_count
    if threading.get_ident() not in _threads:
        return True
    if len(_records) == _records.maxlen:
        _dropped_count += 1
    _records.append(record)
    if not _forwarder:
        _start()
    return False


def _start() -> bool:
    """Start a forwarding thread. Return False if that is impossible, for example during interpreter shutdown."""
    with contextlib.suppress(RuntimeError):
        return not sys.is_finalizing() and bool(_thread.start_new_thread(_forward_records, ()))
    return False


def _forward_records() -> None:
    global _dropped_count
    token = object()
    while _records and _forwarder.setdefault("owner", token) is token:
        try:
            with contextlib.suppress(Exception):  # A program's filter or handler must not hold up later records.
                record = _records.popleft()
                if count := _dropped_count:
                    _dropped_count -= count
                    logging.getLogger(__name__).warning(DROPPED, count)
                logging.getLogger(record.name).handle(record)
        finally:
            _forwarder.clear()


def _reset_after_fork() -> None:
    global _dropped_count
    _dropped_count = 0
    _threads.clear()
    _records.clear()
    _forwarder.clear()


fork_hooks.HOOKS.register(_reset_after_fork)
