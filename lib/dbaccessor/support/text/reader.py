"""Decodes files and streams: UTF-8 or UTF-16, with or without a byte order mark, with any line ending.

Errors name the file and the line. They never quote the line, because it may hold a secret.
"""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Iterator
from importlib.resources.abc import Traversable
from pathlib import Path
from typing import IO, Final

MAX_BYTES: Final = 1 << 20

_CHUNK_BYTES: Final = 1 << 16
_NOT_TEXT: Final = re.compile("[\0\ud800-\udfff]")  # Undecodable bytes become surrogates.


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
    """Yield each line with \\n, or if `exact` with its own ending, as soon as it has arrived. Raises Unreadable."""
    parts: list[str] = []
    number, length = 1, 0
    for chunk in _chunks(stream, name, exact):
        for part in io.StringIO(chunk, newline=""):
            parts.append(part)
            length += len(part)
            if length > max_characters:
                raise Unreadable(f"line {number} of {name} has more than {max_characters} characters: split it")
            if part.endswith(("\n", "\r")):
                yield _line(parts, number, name)
                parts, number, length = [], number + 1, 0
    if parts:
        yield _line(parts, number, name)


def is_text(text: str) -> bool:
    """Return False if an argument or a typed line had bytes that are not UTF-8."""
    return _NOT_TEXT.search(text) is None


def _line(parts: list[str], number: int, name: str) -> str:
    line = "".join(parts)
    if not is_text(line):
        raise Unreadable(f"line {number} of {name} is not valid UTF-8 or UTF-16: save the file as UTF-8")
    return line.removeprefix("\ufeff")  # Each file joined by `cat` has its own byte order mark.


def _chunks(stream: IO[bytes], name: str, exact: bool) -> Iterator[str]:
    content = stream.read(2)
    decoder = io.IncrementalNewlineDecoder(_decoder(content), translate=not exact)
    read_some = getattr(stream, "read1", stream.read)
    try:
        while content:
            yield decoder.decode(content)
            content = read_some(_CHUNK_BYTES)
        yield decoder.decode(b"", final=True)
    except UnicodeDecodeError:
        raise Unreadable(f"{name} starts as UTF-16 but is damaged: save the file as UTF-8") from None


def _decoder(head: bytes) -> codecs.IncrementalDecoder:
    # Without a byte order mark, UTF-16 is recognized by the zero byte in its first character.
    if head == codecs.BOM_UTF16_LE or head[1:] == b"\0":
        return codecs.getincrementaldecoder("utf-16-le")()
    if head == codecs.BOM_UTF16_BE or head[:1] == b"\0":
        return codecs.getincrementaldecoder("utf-16-be")()
    return codecs.getincrementaldecoder("utf-8")("surrogateescape")
