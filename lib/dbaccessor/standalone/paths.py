"""Validates user-supplied paths for `connect` and `dbaccessor`. Imports are kept small for health checks.

Almost any string is a valid path, so a stray quote or an unexpanded variable would select a different directory, where
the member would bootstrap an empty cluster.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.support.text import spelling

_MEMBER_FILES: Final = ("controller.conf", "identity.json")
_DATA: Final = "dqlite"


def has_member(directory: str | Path) -> bool:
    """Return whether a member has run in this directory, or has been restored into it."""
    if any(os.path.lexists(Path(directory, name)) for name in _MEMBER_FILES):
        return True
    try:
        return any(Path(directory, _DATA).iterdir())  # An empty one may be the mount point of a new disk.
    except (OSError, ValueError):
        return os.path.lexists(Path(directory, _DATA))


def directory(given: str, argument: str = "`directory`") -> Path:
    """Convert a user-supplied string to the path of a state directory. Raises Refused.

    Versions up to 0.4.0 used the string literally. If a member exists at the literal path, that directory is still
    used.
    """
    if given != spelling.trim(given) and has_member(literal := _expand(given, argument)):
        return literal
    return _validate(given, argument)


def file(given: str, argument: str) -> Path:
    """Convert a user-supplied string to the path of a file, which need not exist. Raises Refused."""
    return Path(given) if os.path.lexists(given) else _validate(given, argument)


def _validate(raw: str, argument: str) -> Path:
    if not (text := spelling.trim(raw)):
        raise errors.Refused(f"{argument} is {raw!r}: specify a path")
    path = _expand(text, argument)
    for part in (path, *path.parents):
        if os.path.lexists(part):
            break
        if problem := _problem(part.name):
            raise errors.Refused(
                f"{argument} is {raw[:200]!r}, which {problem}: correct the path, or create it first if it is intended"
            )
    return path


def _expand(text: str, argument: str) -> Path:
    try:
        return Path(text).expanduser()
    except RuntimeError:
        raise errors.Refused(
            f"{argument} is {text[:200]!r}, but that home directory is unknown: specify the full path"
        ) from None


def _problem(name: str) -> str | None:
    """Return why this name for a new file or directory is probably a mistake, or None."""
    if variable := spelling.unexpanded(name):
        return f"contains the unexpanded variable {variable}"
    if name == "~":
        return "contains an unexpanded ~"
    if spelling.has_comment(name):
        return "contains a comment"
    if re.fullmatch(r"[A-Za-z][\w+]+:", name):
        return "is a URL"
    if not name.isprintable() or name != name.strip():
        return "contains an invisible character"
    if name != name.strip(spelling.QUOTES + "=") or name.count("[") != name.count("]"):
        return "contains a stray quote, bracket or equals sign"
    if name.endswith((",", ";", "\\")) or re.search(r"\s--\w", name):
        return "contains part of a command line"
    return None
