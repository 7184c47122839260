"""Cleans a value that has come through a shell, a unit file, an env file or YAML.

Each of these preserves something that the others remove. For example, `docker run --env-file` keeps quotes, systemd
keeps a comment at the end of a line, and a shell keeps the carriage return of a Windows file.
"""

from __future__ import annotations

import re
from typing import Final

_INVISIBLE: Final = dict.fromkeys(map(ord, "\N{ZERO WIDTH NO-BREAK SPACE}\N{ZERO WIDTH SPACE}\N{WORD JOINER}"))
QUOTES: Final = "\"'\u201c\u201d\u2018\u2019"
# The patterns are compiled at their first use, because `dbaccessor ready` loads this module.
_COMMENT: Final = r"(?:^|(?<=\s))#(?!\d)[^\r\n]*"  # "rack #2" has no comment.
_VARIABLE: Final = r"\$[{(]?[A-Za-z_]\w*[})]?|\{\{.*?\}\}|%[A-Z_]{3,}%|%[A-Za-z]\b|`.+?`"
_BULLET: Final = r"(?:^|(?<=\s))-\s"


def trim(text: str) -> str:
    """Return the text without invisible characters, and without the spaces and quotes around it."""
    text = text.translate(_INVISIBLE).strip()
    while len(text) > 1 and text[0] in QUOTES and text[-1] in QUOTES and text[0] not in text[1:-1]:
        text = text[1:-1].strip()
    return text


def clean(text: str) -> str:
    """Like `trim`, but also remove comments."""
    text = trim(text)
    return trim(re.sub(_COMMENT, "", text)) if "#" in text else text


def has_comment(text: str) -> bool:
    return re.search(_COMMENT, text) is not None


def unexpanded(text: str) -> str | None:
    """Return the first variable that is left in the text, such as `$HOME`, `$(POD)` or systemd's `%H`."""
    match = re.search(_VARIABLE, text)
    return match[0] if match else None


def groups(text: str) -> list[list[str]]:
    """Split a list at its commas, semicolons and line breaks, and each part into words. `KEY = VALUE` is one word."""
    text = _without_brackets(clean(text))
    text = re.sub(rf"{_BULLET}|\\\r?\n", ",", text)
    text = re.sub(r"\s*=\s*", "=", text)
    parts = (trim(part).split() for part in re.split(r"[,;\r\n]", text))
    return [[trim(word) for word in part] for part in parts if part]


def words(text: str) -> list[str]:
    """Return the entries of a list, whatever separates them."""
    return [word for group in groups(text) for word in group]


def _without_brackets(text: str) -> str:
    inner = text[1:-1]
    closes_early = "]" in inner.partition("[")[0]  # As in "[::1],[::2]".
    is_enclosed = text[:1] + text[-1:] in ("[]", "()", "{}") and not text.startswith("{{")
    return inner if is_enclosed and not closes_early else text
