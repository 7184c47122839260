"""Collects a run's output: masks its secrets, writes each line to the journal, and keeps the tail for `job-runs`."""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable
from typing import Final

from controller.jobs.journal import Journal
from controller.jobs.messages import MAX_OUTPUT_CHARACTERS
from controller.jobs.redactor import MASK, MIN_PIECE_CHARACTERS, Redactor
from dbaccessor.support.sanitize import MAX_CHARACTERS, plain

_LINE_END: Final = re.compile(r"\r\n?|\n")  # A progress bar ends its lines with only a carriage return.


class JobLog:
    """The standard output and standard error of one run's processes. Call `feed` for each chunk, and then `finish`."""

    def __init__(self, journal: Journal, redactor: Redactor) -> None:
        self._journal = journal
        self._redactor = redactor
        self._decoder = codecs.getincrementaldecoder("utf-8")(errors="replace")
        self._held_back = ""  # This text may turn out to be the beginning of a secret.
        self._unfinished_line = ""
        self._tail = ""

    @property
    def tail(self) -> str:
        """The end of the output, as lines without control characters."""
        lines = [plain(line.expandtabs(), None) for line in _LINE_END.split(self._tail)]
        return "\n".join(lines)[-MAX_OUTPUT_CHARACTERS:]

    def feed(self, data: bytes) -> None:
        """Add the next bytes of the output. They may end in the middle of a character, or of a secret."""
        text = self._held_back + self._decoder.decode(data)
        safe_text, self._held_back = self._redactor.redact_stream(text)
        self._add(safe_text)

    def finish(self) -> None:
        """Add the text that was held back, and end the last line."""
        if len(self._held_back) >= MIN_PIECE_CHARACTERS:  # The job may have been killed while it printed a secret.
            self._add(MASK)
        else:
            self._add(self._redactor.redact(self._held_back))
        self._held_back = ""
        if self._unfinished_line:
            self._add("\n")

    def append(self, lines: Iterable[str], priority: int) -> None:
        """Add the supervisor's own lines at the given journal priority. Call this only after `finish`."""
        for line in lines:
            self._add(f"{self._redactor.redact(line)}\n", priority)

    def _add(self, text: str, priority: int | None = None) -> None:
        self._tail = (self._tail + text)[-MAX_OUTPUT_CHARACTERS:]
        *lines, unfinished = _LINE_END.split(self._unfinished_line + text)
        self._unfinished_line = unfinished[: MAX_CHARACTERS + 1]  # The journal gets only the beginning of a long line.
        for line in lines:
            if line.strip():
                self._journal.write(line, priority)
