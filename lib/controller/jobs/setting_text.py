"""Normalizes a setting's text, so that a file, a Juju secret and the command line all give the same value."""

from __future__ import annotations

import re


def normalized(text: str) -> str:
    """Return the text without a byte order mark, and with \\n as its line ending.

    If the text has only one line with content, the line breaks around that line are removed. A text of several lines
    keeps them all, because ssh refuses a key without its last newline. A text that consists of white space, such as a
    separator, is returned unchanged.
    """
    if not text.strip():
        return text
    lines = [line.removeprefix("\ufeff") for line in re.split(r"\r\n?|\n", text)]
    lines_with_content = [line for line in lines if line.strip()]
    if len(lines_with_content) == 1:
        return lines_with_content[0]
    return "\n".join(lines)
