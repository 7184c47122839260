"""Reads the paths that people give to `connect` and `dbaccessor`. Health checks load this module, so it imports little.

Nearly any text is a valid path. So a stray quote or an unexpanded variable would put the data into another directory,
where the member would bootstrap an empty cluster.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.support.text import spelling

_MEMBER_FILES: Final = ("controller.conf", "identity.json", "dqlite")


def has_member(directory: str | Path) -> bool:
    """Return whether a member has run in this directory, or has been restored into it."""
    return any(os.path.lexists(Path(directory, name)) for name in _MEMBER_FILES)


def directory(given: str, argument: str = "`directory`") -> Path:
    """Return the state directory that the text means. Raises Refused.

    Versions up to 0.4.0 took the text literally. If they have left a member there, that directory stays in use.
    """
    if given != spelling.trim(given) and has_member(literal := _expand(given, argument)):
        return literal
    return _checked(given, argument)


def file(given: str, argument: str) -> Path:
    """Return the file that the text means. It need not exist. Raises Refused."""
    return Path(given) if os.path.lexists(given) else _checked(given, argument)


def _checked(given: str, argument: str) -> Path:
    if not (text := spelling.trim(given)):
        raise errors.Refused(f"{argument} is {given!r}: specify a path")
    path = _expand(text, argument)
    for part in (path, *path.parents):
        if os.path.lexists(part):
            break
        if problem := _problem(part.name):
            raise errors.Refused(
                f"{argument} is {given[:200]!r}, which {problem}: correct the path, or create it first if it is"
                " intended"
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
    """Return why a new file or folder was probably not meant to have this name."""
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
