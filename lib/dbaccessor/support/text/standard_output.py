"""Lets a command print any text, whatever the locale."""

from __future__ import annotations

import io
import sys


def use_utf8() -> None:
    """Print UTF-8, with backslash escapes for what it cannot encode, such as the invalid bytes of a file name."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")
