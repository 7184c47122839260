"""Checks that the state directory's disk can store what the node writes.

A node whose disk is full, read-only or hung still responds, but does not contribute to a majority. Only a write reveals
the last two faults, so every few seconds a thread writes one byte to an anonymous file and syncs it.

The engine stops raft at the first failed write. The node restarts as soon as a later check finds the disk healthy.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import math
import os
import queue
import tempfile
import threading
import time
import weakref
from collections.abc import Callable
from concurrent import futures
from pathlib import Path

from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state import free_space

log = logging.getLogger(__name__)

_WRITE_PERIOD_SECONDS = 5.0
_HANG_SECONDS = 10.0
# The node's writes may fail although the checks pass: a snapshot, for example, needs more room. Each restart loads all
# data, so the pause before it doubles from the first value to the second.
_MIN_PAUSE_SECONDS = 0.5
_MAX_PAUSE_SECONDS = 30.0
# These errors are about the process, not the disk.
_OUT_OF_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)

# Each request is the future for one write's result. None stops the thread.
type _Requests = queue.SimpleQueue[futures.Future[Problem | None] | None]


class Disk:
    """Checks that the state directory's disk has free space and accepts writes.

    `fault` is None while the disk is healthy. `free_bytes` is None if unknown. `failure` describes the write error that
    stopped the node, until the node has restarted.
    """

    def __init__(self, directory: Path, clock: Callable[[], float] = time.monotonic) -> None:
        self._directory = directory
        self._clock = clock
        self.failure: str | None = None
        self._failed_at = self._retry_at = self._passed_at = -math.inf
        self._pause_seconds = _MIN_PAUSE_SECONDS
        self._passes_checks = True
        self.fault: Problem | None = None
        self.free_bytes: int | None = None
        self._writing: futures.Future[Problem | None] | None = None
        self._write_started_at = -math.inf
        self._write_fault: Problem | None = None
        self._writer: threading.Thread | None = None
        self._requests: _Requests = queue.SimpleQueue()
        weakref.finalize(self, self._requests.put, None)

    @property
    def problem(self) -> str | None:
        return self.fault.text if self.fault is not None else None

    @property
    def is_retry_due(self) -> bool:
        """Return whether the node should start again after `failure`."""
        is_healthy = self._passes_checks and self._passed_at >= self._failed_at
        return self.failure is not None and is_healthy and self._clock() >= self._retry_at

    def record_failure(self, failure: str) -> None:
        """Note that a write has stopped the node, or has kept it from starting."""
        now = self._clock()
        is_repeated = now < self._retry_at + 2 * _MAX_PAUSE_SECONDS
        self._pause_seconds = min(2 * self._pause_seconds, _MAX_PAUSE_SECONDS) if is_repeated else _MIN_PAUSE_SECONDS
        self.failure = failure
        self._failed_at = now
        self._retry_at = now + self._pause_seconds

    def record_start(self) -> None:
        self.failure = None

    def poll(self) -> None:
        """Update `fault` and `free_bytes`. Does not wait for a write."""
        fault = self._check_space()
        if fault is not None:
            # A write would fail for the same reason, and its fault would outlast the cause.
            self._writing = self._write_fault = None
        fault = fault or self._check_writes()
        self._passes_checks = fault is None
        if self.failure is not None:
            if fault is not None:  # The checks detect the cause, so they will also detect the recovery.
                self._retry_at = self._clock()
            fault = fault or Code.DISK_WRITE_FAILED(directory=self._directory, detail=self.failure)
        if fault != self.fault:
            log.log(logging.ERROR if fault else logging.INFO, "%s", fault.text if fault else "the disk has recovered")
        self.fault = fault

    def _check_space(self) -> Problem | None:
        self.free_bytes = None
        try:
            stats = os.statvfs(self._directory)
        except OSError as error:
            return Code.DISK_NOT_CHECKED(directory=self._directory, detail=error.strerror or error)
        self.free_bytes = stats.f_bavail * stats.f_frsize
        return None if free_space.has_room(stats) else free_space.full(self._directory)

    def _check_writes(self) -> Problem | None:
        if self._writer is None or not self._writer.is_alive():
            self._start_writer()
        seconds = self._clock() - self._write_started_at
        if self._writing is None:
            is_healthy = self.failure is None and self._write_fault is None
            if seconds >= (_WRITE_PERIOD_SECONDS if is_healthy else min(_WRITE_PERIOD_SECONDS, _MIN_PAUSE_SECONDS)):
                self._write_started_at = self._clock()
                self._writing = futures.Future()
                self._requests.put(self._writing)
        elif self._writing.done():
            self._write_fault = self._writing.result()
            self._writing = None
            if self._write_fault is None:
                self._passed_at = self._write_started_at
        elif seconds >= _HANG_SECONDS:
            return Code.DISK_HANGING(directory=self._directory, seconds=f"{_HANG_SECONDS:g}")
        return self._write_fault

    def _start_writer(self) -> None:
        """Start the one thread that makes all writes. A thread per write could fail to start, or hang doing so."""
        self._writing = None
        # A daemon thread, because a write that hangs must not keep the process from exiting.
        arguments = self._directory, self._requests
        self._writer = threading.Thread(target=_serve_writes, args=arguments, name="disk-check", daemon=True)
        with contextlib.suppress(RuntimeError):  # No thread is available. The next poll tries again.
            self._writer.start()


def _serve_writes(directory: Path, requests: _Requests) -> None:
    while (outcome := requests.get()) is not None:
        outcome.set_result(_write(directory))


def _write(directory: Path) -> Problem | None:
    try:
        with contextlib.suppress(MemoryError), tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            file.write(b"\0")
            os.fdatasync(file.fileno())
    except OSError as error:
        if error.errno not in _OUT_OF_RESOURCES:
            return Code.DISK_REJECTS_WRITES(directory=directory, detail=error.strerror or error)
    return None
