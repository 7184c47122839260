"""Checks whether the disk of the state directory stores what the node writes.

A node whose disk is full, read-only or hung still answers, but does not help to reach a majority. Only a write shows
the last two faults. So a thread writes one byte to an unnamed file every few seconds, and waits until it is stored.
"""

from __future__ import annotations

import errno
import logging
import math
import os
import tempfile
import threading
import time
from concurrent import futures
from pathlib import Path
from typing import NamedTuple

from dbaccessor.state import free_space

log = logging.getLogger(__name__)

_WRITE_PERIOD_SECONDS = 5.0
_HANG_SECONDS = 10.0
# These errors are about the process, not the disk.
_OUT_OF_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)
# libdqlite accepts no more entries after a failed write, even if the disk recovers.
_REPAIR = "repair the disk, and then restart this controller"


class Fault(NamedTuple):
    """What is wrong with the disk, and what an operator can do."""

    problem: str
    remedy: str


class Disk:
    """Checks that the state directory's disk has room, and takes writes.

    `fault` is None while the disk is healthy. `free_bytes` is None if it is unknown.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.fault: Fault | None = None
        self.free_bytes: int | None = None
        self._writing: futures.Future[Fault | None] | None = None
        self._began = -math.inf
        self._write_fault: Fault | None = None

    @property
    def problem(self) -> str | None:
        return self.fault.problem if self.fault is not None else None

    def poll(self) -> None:
        """Update `fault` and `free_bytes`. Does not wait for a write."""
        fault = self._check_room()
        if fault is not None:
            self._writing = self._write_fault = None  # A write fails for the same reason, and would be reported longer.
        fault = fault or self._check_writes()
        if fault != self.fault:
            log.log(logging.ERROR if fault else logging.INFO, "%s", fault.problem if fault else "the disk works again")
        self.fault = fault

    def _check_room(self) -> Fault | None:
        self.free_bytes = None
        try:
            found = os.statvfs(self._directory)
        except OSError as error:
            return Fault(f"{self._directory} cannot be asked for its free space: {error.strerror or error}", _REPAIR)
        self.free_bytes = found.f_bavail * found.f_frsize
        return None if free_space.has_room(found) else Fault(free_space.full(self._directory), free_space.REMEDY)

    def _check_writes(self) -> Fault | None:
        seconds = time.monotonic() - self._began
        if self._writing is None:
            if seconds >= _WRITE_PERIOD_SECONDS:
                self._began = time.monotonic()
                self._writing = futures.Future()
                # A daemon thread, because a write that hangs must not keep the process from exiting.
                threading.Thread(target=self._write, args=(self._writing,), name="disk-check", daemon=True).start()
        elif self._writing.done():
            self._write_fault = self._writing.result()
            self._writing = None
        elif seconds >= _HANG_SECONDS:
            return Fault(
                f"the disk of {self._directory} hangs: a write takes over {_HANG_SECONDS:g} s", "check the disk"
            )
        return self._write_fault

    def _write(self, outcome: futures.Future[Fault | None]) -> None:
        fault = None
        try:
            with tempfile.TemporaryFile(dir=self._directory, buffering=0) as file:
                file.write(b"\0")
                os.fdatasync(file.fileno())
        except OSError as error:
            if error.errno not in _OUT_OF_RESOURCES:
                fault = Fault(f"the disk of {self._directory} takes no writes: {error.strerror or error}", _REPAIR)
        outcome.set_result(fault)
