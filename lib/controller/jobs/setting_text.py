"""The text of a setting without what an editor has added to it, so that every source gives the same value. Pure."""

from __future__ import annotations

import re


def normalized(text: str) -> str:
    """Return the text without a byte order mark, and with \\n as its line ending.

    A single line loses the line breaks around it. Several lines stay whole, because ssh refuses a key without its last
    newline. A text of only white space, such as a separator, is unchanged.
    """
    if not text.strip():
        return text
    lines = [line.removeprefix("\ufeff") for line in re.split(r"\r\n?|\n", text)]
    filled = [line for line in lines if line.strip()]
    return filled[0] if len(filled) == 1 else "\n".join(lines)
