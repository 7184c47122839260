"""Turns untrusted text into one harmless line before it is logged, printed or shown in a status."""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from typing import Any, Final

MAX_CHARACTERS: Final = 2000
# The length limit for an error text from another service. It leaves room for the message in which we quote the text.
MAX_REASON_CHARACTERS: Final = 500


def plain(text: str, limit: int | None = MAX_CHARACTERS) -> str:
    """Return the text with line breaks and control characters escaped, and shortened to `limit` characters."""
    if not text.isprintable():
        text = "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)
    return text if limit is None or len(text) <= limit else f"{text[: limit - 1]}…"


def plain_document(document: Any) -> Any:
    """Return a copy of a JSON document with `plain` applied to every string value."""
    match document:
        case str():
            return plain(document)
        case Mapping():
            return {key: plain_document(value) for key, value in document.items()}
        case list() | tuple():
            return [plain_document(value) for value in document]
        case _:
            return document


class PlainFormatter(logging.Formatter):
    """Formats each log record as one line, even if its message contains line breaks. Times are in UTC."""

    converter = staticmethod(time.gmtime)

    def formatMessage(self, record: logging.LogRecord) -> str:
        return plain(super().formatMessage(record))

    def formatException(self, ei: Any) -> str:
        """Return the traceback. Its lines are indented, so none of them looks like a new log record."""
        return "\n".join(f"  {plain(line)}" for line in super().formatException(ei).splitlines())
