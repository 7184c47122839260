"""Masks a job's secrets wherever they appear in its output or its error message."""

from __future__ import annotations

import base64
import json
import re
import urllib.parse
from collections.abc import Iterable, Iterator
from typing import Final

MASK: Final = "***"
# A line, a JSON value or the base64 of a secret is masked only if it has at least this length. A shorter piece, such as
# a brace of JSON, reveals nothing. A whole secret, and the password in a URL, are masked at any length.
MIN_PIECE_CHARACTERS: Final = 6

# Libraries differ in which characters they leave unquoted in a URL. These are the sets of urllib, requests and httpx.
_SAFE_IN_URLS: Final = ("", "/", "!#$%&'()*+,/:;=?@[]~", "!$%&'()*+,/:;=@[\\]^|")
_JSON_STRING: Final = re.compile(r'"(?P<text>[^"]*)"(?P<colon>\s*:)?')  # A colon follows a key.
_PASSWORD_IN_URL: Final = re.compile(r"(?:^|://)[^/:@\s]*:([^/\s]+)@")


class Redactor:
    """Masks each secret verbatim and in its `repr`, JSON, URL and base64 encodings. Other encodings are missed."""

    def __init__(self, secrets: Iterable[str]) -> None:
        self._spellings: set[str] = set()
        for secret in secrets:
            for piece in _pieces_of(secret):
                self._spellings.update(spelling.strip() for spelling in _spellings_of(piece))
        self._spellings.discard("")
        self._pattern = None
        if self._spellings:
            longest_first = sorted(self._spellings, key=len, reverse=True)  # One spelling may begin with another.
            self._pattern = re.compile("|".join(re.escape(spelling) for spelling in longest_first))

    def redact(self, text: str) -> str:
        if self._pattern is None:
            return text
        return self._pattern.sub(MASK, text)

    def redact_stream(self, text: str) -> tuple[str, str]:
        """Redact a chunk of a stream, which may end in the middle of a secret.

        Return the part that is safe to show, and the remainder, which the caller must prepend to the next chunk.
        """
        if self._pattern is None:
            return text, ""
        cut = min(_start_of_unfinished(spelling, text) for spelling in self._spellings)
        for match in self._pattern.finditer(text):
            if match.start() < cut < match.end():  # The cut must not divide a complete secret.
                cut = match.start()
                break
        return self.redact(text[:cut]), text[cut:]


def passwords_in(url: str) -> list[str]:
    """Return the password of each URL in this text, both as it is written there and without percent-encoding."""
    passwords = []
    for password in _PASSWORD_IN_URL.findall(url):
        passwords.append(password)
        passwords.append(urllib.parse.unquote(password))
    return passwords


def _start_of_unfinished(spelling: str, text: str) -> int:
    """Return the start of the longest suffix of `text` that is a proper prefix of `spelling`, or `len(text)`."""
    earliest = max(0, len(text) - len(spelling) + 1)
    start = text.find(spelling[0], earliest)
    while start >= 0:
        if spelling.startswith(text[start:]):
            return start
        start = text.find(spelling[0], start + 1)
    return len(text)


def _pieces_of(secret: str) -> Iterator[str]:
    """Yield the secret, and the pieces that a job may print alone: a line of a key, a value in JSON, or a password."""
    yield secret
    yield secret.strip()
    yield from passwords_in(secret)
    json_values = [match["text"] for match in _JSON_STRING.finditer(secret) if not match["colon"]]
    for piece in (*secret.splitlines(), *json_values):
        if len(piece.strip()) >= MIN_PIECE_CHARACTERS:
            yield piece.strip()


def _spellings_of(text: str) -> Iterator[str]:
    """Yield the text, and its encodings without the quotes around them."""
    data = text.encode(errors="replace")
    yield text
    yield repr(text)[1:-1]
    yield repr(text + '"')[1:-2]  # If a longer text also has a double quote, `repr` escapes the single quotes.
    yield repr(data)[2:-1]
    yield json.dumps(text)[1:-1]
    yield json.dumps(text, ensure_ascii=False)[1:-1]
    yield urllib.parse.quote_plus(data)
    for safe_characters in _SAFE_IN_URLS:
        yield urllib.parse.quote(data, safe=safe_characters)
    yield from _base64_spellings_of(data)


def _base64_spellings_of(data: bytes) -> Iterator[str]:
    """Yield the forms that these bytes take inside a longer base64 string, such as a basic authentication header.

    base64 encodes groups of three bytes, so the result depends on the number of bytes before the secret, modulo 3.
    """
    for bytes_before in range(3):
        encoded = base64.b64encode(bytes(bytes_before) + data).decode()
        # A character encodes six bits. Keep only the characters whose bits all come from the secret.
        start = (bytes_before * 8 + 5) // 6
        end = (bytes_before + len(data)) * 8 // 6
        if end - start >= MIN_PIECE_CHARACTERS:
            yield encoded[start:end]
