"""Reads files and streams as UTF-8, with or without a byte order mark, with any line ending.

Errors name the file and the line. They never quote the line, because it may hold a secret.
"""

from __future__ import annotations

import io
import re
from collections.abc import Iterator
from importlib.resources.abc import Traversable
from pathlib import Path
from typing import IO, Final

MAX_BYTES: Final = 1 << 20

# Undecodable bytes become surrogates. UTF-16 without a byte order mark can be valid UTF-8, but contains NULs.
_NOT_TEXT: Final = re.compile("[\0\ud800-\udfff]")


class Unreadable(ValueError):
    """The input is not text, or is too large. The message names the input and the remedy."""


def read(path: Path | Traversable, max_bytes: int = MAX_BYTES) -> str:
    """Return the text of a file, with \\n as its line ending. Raises OSError or Unreadable."""
    with path.open("rb") as file:
        return decode(file.read(max_bytes + 1), str(path), max_bytes)


def decode(content: bytes, name: str, max_bytes: int = MAX_BYTES) -> str:
    """Like `read`, for the content of the file `name`."""
    if len(content) > max_bytes:
        raise Unreadable(f"{name} is larger than {max_bytes} bytes: check that it is the right file")
    return "".join(lines(io.BytesIO(content), name, max_bytes))


def lines(stream: IO[bytes], name: str, max_characters: int = MAX_BYTES, *, exact: bool = False) -> Iterator[str]:
    """Yield each line with \\n, or unchanged if `exact`, as soon as it has arrived. Raises Unreadable."""
    text = io.TextIOWrapper(stream, "utf-8-sig", "surrogateescape", newline="" if exact else None)
    try:
        for number, line in enumerate(iter(lambda: text.readline(max_characters + 1), ""), 1):
            if not is_text(line):
                raise Unreadable(f"line {number} of {name} is not valid UTF-8: save the file as UTF-8")
            if len(line) > max_characters:
                raise Unreadable(f"line {number} of {name} has more than {max_characters} characters: split it")
            yield line if exact else line.removeprefix("\ufeff")  # Each file joined by `cat` may have its own mark.
    finally:
        if not stream.closed:
            text.detach()  # Otherwise the wrapper would close the caller's stream.


def is_text(text: str) -> bool:
    """Return False if an argument or a typed line had bytes that are not UTF-8."""
    return _NOT_TEXT.search(text) is None
