"""Keeps secrets out of a job's output and errors, and copies that output to the supervisor's stderr."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re
import time
import urllib.parse
from collections.abc import Iterable, Iterator
from typing import Final

from dbaccessor.support.sanitize import plain

MASK: Final = "***"

# A shorter line or value within a secret, such as a brace of JSON, is not secret by itself.
_MIN_PART_CHARACTERS: Final = 6
# What urllib, requests and httpx do not quote.
_LEFT_IN_URLS: Final = ("", "/", "!#$%&'()*+,/:;=?@[]~", "!$%&'()*+,/:;=@[\\]^|")
_QUOTED: Final = re.compile(r'"([^"]*)"(\s*:)?')
_PASSWORD_IN_URL: Final = re.compile(r"(?:^|://)[^/:@\s]*:([^/\s]+)@")

_MAX_LINE_BYTES: Final = 1 << 16


class JobLog:
    """Writes what a job's processes print to stderr, as plain lines with a time and without secrets."""

    def __init__(self, title: str, redactor: Redactor) -> None:
        self._title = title
        self._redactor = redactor
        self._pending = b""
        self._skips = False  # Whether the rest of a line that was too long is still to come.

    def feed(self, data: bytes) -> None:
        """Take the next bytes. b"" ends the last line."""
        *lines, self._pending = (self._pending + (data or b"\n")).split(b"\n")
        if lines and self._skips:
            lines = lines[1:]
            self._skips = False
        texts = [self._redactor.redact(line.decode(errors="replace")) for line in lines]
        if len(self._pending) > _MAX_LINE_BYTES + 4 * self._redactor.longest:
            text = self._redactor.redact(self._pending.decode(errors="replace"))
            # The line may end in the first part of a secret.
            if not self._skips:
                texts.append(text[: max(0, len(text) - self._redactor.longest)])
            self._pending = b""
            self._skips = True
        self.write(*filter(str.strip, texts))

    def write(self, *texts: str) -> None:
        now = time.time()
        stamp = f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 1000):03}Z"
        with contextlib.suppress(OSError):  # A full disk must not end the run.
            for text in texts:
                os.write(2, f"{stamp} {self._title}: {plain(text.rstrip())}\n".encode())


class Redactor:
    """Finds each secret as it is, and as Python, JSON, URLs and base64 write it. It cannot find other encodings."""

    def __init__(self, secrets: Iterable[str]) -> None:
        forms = {form for secret in secrets for part in _parts(secret) for form in _forms(part) if form}
        self.longest = max(map(len, forms), default=0)
        self._pattern = re.compile("|".join(map(re.escape, sorted(forms, key=len, reverse=True)))) if forms else None

    def redact(self, text: str) -> str:
        return text if self._pattern is None else self._pattern.sub(MASK, text)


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
