"""The destination of a job's log: systemd's journal if the supervisor's stderr leads there, and otherwise stderr."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import time
from typing import Final

from dbaccessor.support.sanitize import plain

# The priorities of syslog.
ERROR: Final = 3
WARNING: Final = 4
INFO: Final = 6

_SOCKET = "/run/systemd/journal/socket"
_LEVELS: Final = {"CRITICAL": 2, "ERROR": ERROR, "WARNING": WARNING, "INFO": INFO, "DEBUG": 7}
# A job's own log format may put a time or a bracket first.
_LEVEL: Final = re.compile(rf"[\d\WTZ]{{0,40}}({'|'.join(_LEVELS)})\b")


class Journal:
    """Writes the lines of one run. In the journal, each has a priority, and the fields JOB and JOB_MODEL."""

    def __init__(self, job: str, model: str | None) -> None:
        self._title = f"job {job} of model {model}" if model else f"job {job}"
        fields = {"SYSLOG_IDENTIFIER": "ha-controller-job", "JOB": job, "JOB_MODEL": model}
        self._fields = "".join(f"{name}={plain(value)}\n" for name, value in fields.items() if value)
        stderr = os.fstat(2)
        self._is_native = os.environ.get("JOURNAL_STREAM") == f"{stderr.st_dev}:{stderr.st_ino}"
        self._is_in_traceback = False

    def write(self, line: str, priority: int | None = None) -> None:
        """Write one line. By default, it has the priority of the log level that it begins with."""
        now = time.time()
        stamp = f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 1000):03}Z"
        message = f"{stamp} {self._title}: {plain(line.rstrip())}\n"
        if self._is_native:
            entry = f"{self._fields}PRIORITY={priority or self._priority(line)}\nMESSAGE={message}"
            with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
                journal.sendto(entry.encode(), _SOCKET)
                return
        with contextlib.suppress(OSError):  # A full disk must not end the run.
            os.write(2, message.encode())

    def _priority(self, line: str) -> int:
        begins = line.startswith("Traceback (most recent call last)")
        if begins or self._is_in_traceback:
            self._is_in_traceback = begins or line.startswith(" ")
            return ERROR
        return _LEVELS[found[1]] if (found := _LEVEL.match(line)) else INFO
