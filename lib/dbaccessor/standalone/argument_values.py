"""Converts individual `dbaccessor.connect` arguments, which often come from environment variables, to their types.

On invalid input, each function raises Refused with the argument's name and the expected form.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.standalone import paths
from dbaccessor.support.text import pem, spelling

_TRUE_WORDS: Final = ("true", "1", "on", "yes")
_FALSE_WORDS: Final = ("false", "0", "off", "no")
_MAX_DIGITS: Final = 9


def joined(argument: str, given: object) -> str:
    """Join a list into one comma-separated string. A program may have split it inside quotes or brackets."""
    if given is None or isinstance(given, str):
        return given or ""
    if not isinstance(given, Iterable) or isinstance(given, bytes | bytearray):
        raise errors.Refused(f"`{argument}` must be a list or a comma-separated string, not {type(given).__name__}")
    entries = (text_of(argument, entry) for entry in given)
    # The line break keeps an entry's comment from hiding the following entries.
    return ",".join(f"{entry}\n" if "#" in entry else entry for entry in entries)


def text_of(argument: str, given: object) -> str:
    if given is not None and not isinstance(given, str | int | IPv4Address | IPv6Address):
        raise errors.Refused(f"`{argument}` must be a string, not {type(given).__name__}")
    return "" if given is None else str(given)


def number(argument: str, given: object, *, default: int, lowest: int = 1, highest: int) -> int:
    if given is None or not (text := spelling.clean(str(given))):
        return default
    is_number = text.isascii() and text.isdigit() and len(text) <= _MAX_DIGITS
    if not is_number or not lowest <= int(text) <= highest:
        raise errors.Refused(f"`{argument}` is {repr(given)[:60]}: expected a whole number from {lowest} to {highest}")
    return int(text)


def switch(argument: str, given: object, *, default: bool) -> bool:
    if given is None or not (text := spelling.clean(str(given))):
        return default
    if text.lower() in _TRUE_WORDS:
        return True
    if text.lower() in _FALSE_WORDS:
        return False
    raise errors.Refused(f"`{argument}` is {repr(given)[:60]}: expected true or false")


def directory(given: str | os.PathLike[str] | None) -> Path | None:
    if isinstance(given, str) and re.match(r"dbaccessor(\+\w+)?://", given):
        raise errors.Refused(
            "`directory` must be a path, not a SQLAlchemy URL: for dbaccessor:///NAME?tls=FOLDER, call"
            ' dbaccessor.connect(tls="FOLDER", database="NAME")'
        )
    try:
        return None if given is None else paths.directory(os.fspath(given)).resolve()
    except (OSError, ValueError, TypeError, RuntimeError):
        raise errors.Refused(f"`directory` is {repr(given)[:60]}: expected the path of a data directory") from None


def private_path(
    argument: str, given: str | os.PathLike[str] | None, remedy: str, *, must_exist: bool = True
) -> Path | None:
    """Return the absolute path. An error never quotes the value: it may be the key itself, in any encoding."""
    if given is None:
        return None
    try:
        if (literal := _resolve(given)).exists():
            return literal
        text = spelling.clean(os.fspath(given))
        path = _resolve(text)
        if not path.exists() and spelling.unexpanded(text):
            raise errors.Refused(f"the path in `{argument}` contains an unexpanded variable: use its value instead")
        may_be_missing = not must_exist and not pem.may_be_key(text)
        if path.exists() or may_be_missing:
            return path
    except PermissionError:
        raise errors.Refused(f"this user cannot read the path in `{argument}`") from None
    except (OSError, ValueError, TypeError, RuntimeError):
        pass
    raise errors.Refused(f"`{argument}` must be a path, not a file's contents, and this path does not exist: {remedy}")


def _resolve(value: str | os.PathLike[str]) -> Path:
    if value == "":
        raise ValueError("an empty path would mean the current directory")
    return Path(value).expanduser().resolve()
