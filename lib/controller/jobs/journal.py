"""Writes a job's output lines to systemd's journal, or to standard error if that is not connected to the journal."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import time
from typing import Final

from dbaccessor.support.sanitize import plain

# Syslog priorities.
CRITICAL: Final = 2
ERROR: Final = 3
WARNING: Final = 4
INFO: Final = 6
DEBUG: Final = 7

_SOCKET = "/run/systemd/journal/socket"
_STDERR: Final = 2
_PRIORITY_OF_LEVEL: Final = {"CRITICAL": CRITICAL, "ERROR": ERROR, "WARNING": WARNING, "INFO": INFO, "DEBUG": DEBUG}
# This finds the log level at the start of a line. A job's own log format may put a time or a bracket before it.
_LEVEL: Final = re.compile(rf"[\d\WTZ]{{0,40}}(?P<level>{'|'.join(_PRIORITY_OF_LEVEL)})\b")


class Journal:
    """Writes the lines of one run. In the journal, each line has a priority, and the fields JOB and JOB_MODEL."""

    def __init__(self, job: str, model: str | None) -> None:
        self._title = f"job {job} of model {model}" if model else f"job {job}"
        fields = {"SYSLOG_IDENTIFIER": "ha-controller-job", "JOB": job, "JOB_MODEL": model}
        self._fields = "".join(f"{name}={plain(value)}\n" for name, value in fields.items() if value)
        self._uses_journal = _is_stderr_the_journal()
        self._is_in_traceback = False

    def write(self, line: str, priority: int | None = None) -> None:
        """Write one line. Without a `priority`, it is inferred from the log level at the start of the line."""
        message = f"{_timestamp()} {self._title}: {plain(line.rstrip())}\n"
        if self._uses_journal:
            entry = f"{self._fields}PRIORITY={priority or self._guess_priority(line)}\nMESSAGE={message}"
            with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
                journal.sendto(entry.encode(), _SOCKET)
                return
        with contextlib.suppress(OSError):  # A full disk must not fail the run.
            os.write(_STDERR, message.encode())

    def _guess_priority(self, line: str) -> int:
        if line.startswith("Traceback (most recent call last)"):
            self._is_in_traceback = True
            return ERROR
        if self._is_in_traceback:
            self._is_in_traceback = line.startswith(" ")  # The first line without an indent is the traceback's last.
            return ERROR
        match = _LEVEL.match(line)
        if match is None:
            return INFO
        return _PRIORITY_OF_LEVEL[match["level"]]


def _is_stderr_the_journal() -> bool:
    """Return whether standard error is the journal stream, whose device and inode systemd puts in JOURNAL_STREAM."""
    stderr = os.fstat(_STDERR)
    return os.environ.get("JOURNAL_STREAM") == f"{stderr.st_dev}:{stderr.st_ino}"


def _timestamp() -> str:
    now = time.time()
    milliseconds = int(now % 1 * 1000)
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(now))}.{milliseconds:03}Z"
