"""Lets a command print any text, whatever the encoding of its standard output."""

from __future__ import annotations

import codecs
import io
import json
import sys


def escape_unencodable() -> None:
    """Print a character that the encoding lacks as a backslash escape, as Python already does on stderr."""
    # UTF-8 with surrogateescape, the default in the C locales, cannot fail, and prints any file name unchanged.
    if isinstance(sys.stdout, io.TextIOWrapper) and not (_is_utf8() and sys.stdout.errors == "surrogateescape"):
        sys.stdout.reconfigure(errors="backslashreplace")


def can_encode(text: str) -> bool:
    """Return whether the text would be printed without such escapes."""
    try:
        text.encode(_encoding())
    except UnicodeEncodeError:
        return False
    return True


def exact_json(text: str) -> str:
    """Return JSON text that keeps its value when printed. Unless the encoding is UTF-8, it only contains ASCII."""
    return text if _is_utf8() else "".join(c if c.isascii() else json.dumps(c)[1:-1] for c in text)


def _is_utf8() -> bool:
    return codecs.lookup(_encoding()).name == "utf-8"


def _encoding() -> str:
    return getattr(sys.stdout, "encoding", None) or "utf-8"
