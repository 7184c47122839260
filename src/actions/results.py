"""Keeps the results of actions short enough: each is one argument of `action-set`, and Linux allows it 128 KiB."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

import msgspec

_MAX_ENTRIES = 300

_T = TypeVar("_T")


def listing(name: str, entries: Sequence[_T], line: Callable[[_T], str]) -> dict[str, str]:
    """Return the count of all entries, and the first ones as lines and as JSON."""
    shown = entries[:_MAX_ENTRIES]
    results = {
        "count": str(len(entries)),
        name: "\n".join(map(line, shown)),
        "json": msgspec.json.encode(shown).decode(),
    }
    return results | ({"not-shown": str(len(entries) - len(shown))} if len(entries) > len(shown) else {})
