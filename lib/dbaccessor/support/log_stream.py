"""A stderr for daemons that never blocks on its reader.

A thread does the writing. While the reader keeps up, each write waits for that thread, so a crash loses no line.
Otherwise lines are queued, and the oldest are dropped once the queue is full. O_NONBLOCK is not an option, because it
would also apply to every other process that shares the descriptor.
"""

from __future__ import annotations

import io
import logging
import os
import select
import sys
import threading
import time
from typing import Any, Final

from dbaccessor.support.log_queue import LogQueue

MAX_QUEUED_BYTES: Final = 1 << 20
# How long a write waits for the thread. A starved process can reach this limit on the loop that carries Raft, so it is
# shorter than a heartbeat interval. After a timeout, no write waits again until the queue is empty.
_WRITE_SECONDS: Final = 0.05
_EXIT_SECONDS: Final = 2.0


_stream: LogStream | None = None


def start(formatter: logging.Formatter) -> logging.Handler:
    """Replace `sys.stderr` with a `LogStream`, and return a handler that writes to it.

    If stdout leads to the same file, as under systemd, it is replaced too. Call this only in a process of our own.
    """
    global _stream
    handler: logging.Handler
    original = sys.__stderr__
    if original is None or original is not sys.stderr:
        handler = logging.StreamHandler()
    else:
        _stream = LogStream(original.fileno(), formatter)
        sys.stderr = io.TextIOWrapper(_stream, original.encoding, "backslashreplace", write_through=True)
        if sys.stdout is not None and sys.stdout is sys.__stdout__ and os.path.sameopenfile(1, 2):
            sys.stdout = sys.stderr
        handler = _Handler(_stream, original.encoding)
    handler.setFormatter(formatter)
    return handler


def drain() -> None:
    """Wait briefly until all queued lines have been written. `logging.shutdown` does this too."""
    if _stream is not None:
        _stream.drain()


def is_writable(descriptor: int, timeout_ms: int | None = 0) -> bool:
    """Return whether a write would make progress or fail, rather than block."""
    poller = select.poll()
    poller.register(descriptor, select.POLLOUT)
    return bool(poller.poll(timeout_ms))


class LogStream(io.RawIOBase):
    """Writes to a descriptor from a thread. `formatter` formats the warning about dropped lines."""

    name = "<stderr>"

    def __init__(self, descriptor: int, formatter: logging.Formatter) -> None:
        self._descriptor = descriptor
        self._formatter = formatter
        self._pid = os.getpid()
        self._changed = threading.Condition()
        self._queue = LogQueue[bytes](MAX_QUEUED_BYTES, len, lambda data: data.count(b"\n"))
        self._is_writing = False
        self._is_stalled = False
        threading.Thread(target=self._run, name="log-writer", daemon=True).start()

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        return True

    def write(self, buffer: Any) -> int:
        data = bytes(buffer)
        if not self._has_thread():
            if is_writable(self._descriptor):
                self._write_all(data)
            return len(data)
        with self._changed:
            self._queue.put(data)
            self._changed.notify_all()
            if not self._is_stalled:
                keeps_up = is_writable(self._descriptor) and self._changed.wait_for(self._is_idle, _WRITE_SECONDS)
                self._is_stalled = not keeps_up
        return len(data)

    def drain(self) -> None:
        """Wait briefly until all queued lines have been written."""
        if self._has_thread():
            with self._changed:
                self._changed.wait_for(self._is_idle, _EXIT_SECONDS)

    def _has_thread(self) -> bool:
        """Return False in a forked child, and once the exiting interpreter has stopped its daemon threads."""
        return os.getpid() == self._pid and not sys.is_finalizing()

    def _is_idle(self) -> bool:
        return not (self._queue or self._is_writing)

    def _run(self) -> None:
        while True:
            try:
                data = self._take()
                self._queue.report_dropped(self._write_warning)
                if not self._write_all(data):
                    with self._changed:
                        self._queue.drop(data)
            except MemoryError:
                time.sleep(_WRITE_SECONDS)

    def _take(self) -> bytes:
        """Wait for the next data."""
        with self._changed:
            self._is_writing = False
            while self._is_idle():
                self._is_stalled = False
                self._changed.notify_all()
                self._changed.wait()
            self._is_writing = True
            return self._queue.take()

    def _write_warning(self, message: str) -> bool:
        record = logging.LogRecord(__name__, logging.WARNING, __file__, 0, message, None, None)
        return self._write_all(f"{self._formatter.format(record)}\n".encode())

    def _write_all(self, data: bytes) -> bool:
        """Block until the data is written. Return False if the reader has exited, or the log's disk is full."""
        while data:
            try:
                data = data[os.write(self._descriptor, data) :]
            except BlockingIOError:
                is_writable(self._descriptor, None)
            except OSError:
                return False
        return True


class _Handler(logging.Handler):
    def __init__(self, stream: LogStream, encoding: str) -> None:
        super().__init__()
        self._stream = stream
        self._encoding = encoding

    def handle(self, record: logging.LogRecord) -> bool:
        """Emit without the handler's lock, on which a finalizer that logs on the writer thread could deadlock."""
        is_wanted = bool(self.filter(record))
        if is_wanted:
            self.emit(record)
        return is_wanted

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._stream.write(f"{self.format(record)}\n".encode(self._encoding, "backslashreplace"))
        except Exception:  # noqa: BLE001
            self.handleError(record)

    def close(self) -> None:
        self._stream.drain()
        super().close()
