"""Keeps secrets out of a job's output and errors, logs that output, and keeps its end."""

from __future__ import annotations

import base64
import codecs
import json
import re
import urllib.parse
from collections.abc import Iterable, Iterator
from typing import Final

from controller.jobs.journal import Journal
from controller.jobs.messages import MAX_OUTPUT_CHARACTERS
from dbaccessor.support.sanitize import MAX_CHARACTERS, plain

MASK: Final = "***"

# A shorter line or value within a secret, such as a brace of JSON, is not secret by itself.
_MIN_PART_CHARACTERS: Final = 6
# What urllib, requests and httpx do not quote.
_LEFT_IN_URLS: Final = ("", "/", "!#$%&'()*+,/:;=?@[]~", "!$%&'()*+,/:;=@[\\]^|")
_QUOTED: Final = re.compile(r'"([^"]*)"(\s*:)?')
_PASSWORD_IN_URL: Final = re.compile(r"(?:^|://)[^/:@\s]*:([^/\s]+)@")

# A progress bar ends its lines with a carriage return.
_LINE_END: Final = re.compile(r"\r\n?|\n")


class JobLog:
    """The output of a job's processes, without secrets. It goes to the journal line by line, and its end is kept."""

    def __init__(self, journal: Journal, redactor: Redactor) -> None:
        self._journal = journal
        self._redactor = redactor
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._undecided = ""  # It may be the beginning of a secret.
        self._line = ""
        self._tail = ""

    @property
    def tail(self) -> str:
        """The end of the output, as lines without control characters."""
        lines = (plain(line.expandtabs(), None) for line in _LINE_END.split(self._tail))
        return "\n".join(lines)[-MAX_OUTPUT_CHARACTERS:]

    def feed(self, data: bytes) -> None:
        """Take the next bytes, which may end within a character or a secret."""
        text, self._undecided = self._redactor.redact_stream(self._undecided + self._decoder.decode(data))
        self._add(text)

    def finish(self) -> None:
        """End the last line. The job may have been killed while it printed a secret."""
        self._add(MASK if len(self._undecided) >= _MIN_PART_CHARACTERS else self._redactor.redact(self._undecided))
        self._undecided = ""
        if self._line:
            self._add("\n")

    def append(self, lines: Iterable[str], priority: int) -> None:
        """Add the supervisor's own lines after `finish`."""
        for line in lines:
            self._add(f"{self._redactor.redact(line)}\n", priority)

    def _add(self, text: str, priority: int | None = None) -> None:
        self._tail = (self._tail + text)[-MAX_OUTPUT_CHARACTERS:]
        *lines, unfinished = _LINE_END.split(self._line + text)
        self._line = unfinished[: MAX_CHARACTERS + 1]  # The journal gets only the beginning of a long line.
        for line in filter(str.strip, lines):
            self._journal.write(line, priority)


class Redactor:
    """Finds each secret as it is, and as Python, JSON, URLs and base64 write it. It cannot find other encodings."""

    def __init__(self, secrets: Iterable[str]) -> None:
        forms = {form.strip() for secret in secrets for part in _parts(secret) for form in _forms(part)} - {""}
        self._forms = forms
        self._pattern = re.compile("|".join(map(re.escape, sorted(forms, key=len, reverse=True)))) if forms else None

    def redact(self, text: str) -> str:
        return text if self._pattern is None else self._pattern.sub(MASK, text)

    def redact_stream(self, text: str) -> tuple[str, str]:
        """Return the redacted beginning of an unfinished text, and the rest, which more text may turn into a secret."""
        if self._pattern is None:
            return text, ""
        cut = min(_start_of_unfinished(form, text) for form in self._forms)
        cut = next((found.start() for found in self._pattern.finditer(text) if found.start() < cut < found.end()), cut)
        return self.redact(text[:cut]), text[cut:]


def _start_of_unfinished(form: str, text: str) -> int:
    """Return the first position from which the text is a beginning of `form`, or else the text's length."""
    start = text.find(form[0], max(0, len(text) - len(form) + 1))
    while start >= 0 and not form.startswith(text[start:]):
        start = text.find(form[0], start + 1)
    return len(text) if start < 0 else start


def passwords_in(url: str) -> list[str]:
    return [form for found in _PASSWORD_IN_URL.findall(url) for form in (found, urllib.parse.unquote(found))]


def _parts(secret: str) -> Iterator[str]:
    """Yield the secret, and what a job may show of it: a line of a key, a value in JSON, the password in a URL."""
    yield from (secret, secret.strip(), *passwords_in(secret))
    values = (quoted for quoted, is_key in _QUOTED.findall(secret) if not is_key)
    parts = (part.strip() for part in (*secret.splitlines(), *values))
    yield from (part for part in parts if len(part) >= _MIN_PART_CHARACTERS)


def _forms(text: str) -> Iterator[str]:
    raw = text.encode(errors="replace")
    yield from (text, repr(text)[1:-1], repr(text + '"')[1:-2], repr(raw)[2:-1])
    yield from (json.dumps(text)[1:-1], json.dumps(text, ensure_ascii=False)[1:-1])
    yield from (urllib.parse.quote_plus(raw), *(urllib.parse.quote(raw, safe) for safe in _LEFT_IN_URLS))
    # Within a longer text, as in a header for basic authentication, base64 depends on the position modulo 3.
    for shift in range(3):
        encoded = base64.b64encode(bytes(shift) + raw).decode()
        if len(core := encoded[(shift * 8 + 5) // 6 : (shift + len(raw)) * 8 // 6]) >= _MIN_PART_CHARACTERS:
            yield core
