"""Keeps the client's background threads out of the program's log handlers.

A handler may write to the database, and then holds its lock while it waits for one of these threads. If that thread
logged directly, the two would deadlock, so a separate thread passes their records to the handlers.

That thread waits until the handlers' streams are writable. If it blocked inside a handler instead, it would hold locks
that the program needs in order to exit.
"""

from __future__ import annotations

import _thread
import contextlib
import logging
import math
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any, Final

from dbaccessor.support import fork_hooks, log_stream
from dbaccessor.support.log_queue import LogQueue

_MAX_RECORDS: Final = 10_000
_PAUSE_SECONDS: Final = 0.005
_STALLED_SECONDS: Final = 0.1
_PACKAGES: Final = ("asyncio", "dbaccessor")

_threads: set[int] = set()
_records = LogQueue[logging.LogRecord](_MAX_RECORDS)
# Contains one entry while a thread is forwarding records. Unlike a lock, this also works across gevent's threads.
_forwarder: dict[str, object] = {}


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


def warn(logger: logging.Logger, message: str, *arguments: object) -> None:
    """Log a warning that another thread passes to the handlers, whichever thread calls this."""
    if logger.isEnabledFor(logging.WARNING):
        path, line, function, _ = logger.findCaller(stacklevel=2)
        _defer(logger.makeRecord(logger.name, logging.WARNING, path, line, message, arguments, None, function))


def flush(seconds: float) -> None:
    """Wait up to `seconds` until all records have reached the handlers."""
    deadline = time.monotonic() + seconds
    while (_records or _forwarder) and time.monotonic() < deadline:
        if _forwarder or _start():
            time.sleep(_PAUSE_SECONDS)
        else:
            _forward_records(deadline)


def _filter_record(record: logging.LogRecord) -> bool:
    if threading.get_ident() not in _threads:
        return True
    _defer(record)
    return False


def _defer(record: logging.LogRecord) -> None:
    _records.put(record)
    if not _forwarder:
        _start()


def _start() -> bool:
    """Start a forwarding thread. Return False if that is impossible, for example during interpreter shutdown."""
    with contextlib.suppress(RuntimeError):
        return not sys.is_finalizing() and bool(_thread.start_new_thread(_forward_records, ()))
    return False


def _forward_records(deadline: float = math.inf) -> None:
    token = object()
    while _records and time.monotonic() < deadline and _forwarder.setdefault("owner", token) is token:
        try:
            with contextlib.suppress(Exception):  # A program's filter or handler must not hold up later records.
                if _would_block(_records.first()):
                    time.sleep(_STALLED_SECONDS)
                    continue
                record = _records.take()
                _records.report_dropped(_warn)
                logging.getLogger(record.name).handle(record)
        finally:
            _forwarder.clear()


def _would_block(record: logging.LogRecord) -> bool:
    handlers: list[Any] = []
    logger: logging.Logger | None = logging.getLogger(record.name)
    while logger is not None:
        handlers += logger.handlers
        logger = logger.parent if logger.propagate else None
    for handler in handlers or [logging.lastResort]:
        with contextlib.suppress(Exception):  # Not every handler has a stream with a descriptor.
            if record.levelno >= handler.level and not log_stream.is_writable(handler.stream.fileno()):
                return True
    return False


def _warn(message: str) -> bool:
    logging.getLogger(__name__).warning(message)
    return True


def _reset_after_fork() -> None:
    global _records
    _threads.clear()
    _records = LogQueue(_MAX_RECORDS)
    _forwarder.clear()


fork_hooks.HOOKS.register(_reset_after_fork)
