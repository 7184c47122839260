"""Copies what a job's processes print to the supervisor's stderr, as plain lines without secrets."""

from __future__ import annotations

import contextlib
import os
import time
from typing import Final

from controller.jobs.redaction import Redactor
from dbaccessor.support.sanitize import plain

_MAX_LINE_BYTES: Final = 1 << 16


class JobLog:
    def __init__(self, title: str, redactor: Redactor) -> None:
        self._title = title
        self._redactor = redactor
        self._pending = b""
        self._skips = False  # Whether the rest of a line that was too long is still to come.

    def feed(self, data: bytes) -> None:
        """Take the next bytes. b"" ends the last line."""
        *lines, self._pending = (self._pending + (data or b"\n")).split(b"\n")
        if lines and self._skips:
            lines, self._skips = lines[1:], False
        texts = [self._redactor.redact(line.decode(errors="replace")) for line in lines]
        if len(self._pending) > _MAX_LINE_BYTES + 4 * self._redactor.longest:
            text = self._redactor.redact(self._pending.decode(errors="replace"))
            # The line may end in the first part of a secret.
            texts += [] if self._skips else [text[: max(0, len(text) - self._redactor.longest)]]
            self._pending, self._skips = b"", True
        self.write(*filter(str.strip, texts))

    def write(self, *texts: str) -> None:
        now = time.time()
        stamp = f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 1000):03}Z"
        with contextlib.suppress(OSError):  # A full disk must not end the run.
            for text in texts:
                os.write(2, f"{stamp} {self._title}: {plain(text.rstrip())}\n".encode())
