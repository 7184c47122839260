"""Sorts controller ids, and other names that contain numbers, in natural order: 2 before 10."""

from __future__ import annotations

import re
from collections.abc import Iterable

_NUMBER = re.compile(r"(\d+)")


def key(text: str) -> list[str | int]:
    """Return a sort key: `controller/2` comes before `controller/10`."""
    # Text and numbers alternate in every key, so comparing two keys never compares a str with an int.
    return [int(part) if n % 2 else part for n, part in enumerate(_NUMBER.split(text))]


def sort(texts: Iterable[str]) -> list[str]:
    return sorted(texts, key=key)
