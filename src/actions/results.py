"""The results and failures of actions."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

import msgspec
import ops

from controller.unit.failure import Failure

# Each result is one argument of `action-set`, and Linux allows it 128 KiB.
_MAX_ENTRIES = 300
_MAX_BYTES = 120_000

_T = TypeVar("_T")


def listing(name: str, entries: Sequence[_T], line: Callable[[_T], str]) -> dict[str, str]:
    """Return the count of all entries, and the first ones as lines and as JSON."""
    shown = entries[:_MAX_ENTRIES]
    while len(msgspec.json.encode(shown)) > _MAX_BYTES:
        shown = shown[:-1]
    results = {
        "count": str(len(entries)),
        name: "\n".join(map(line, shown)),
        "json": msgspec.json.encode(shown).decode(),
    }
    return results | ({"not-shown": str(len(entries) - len(shown))} if len(entries) > len(shown) else {})


@contextlib.contextmanager
def failing(event: ops.ActionEvent) -> Iterator[None]:
    """If controllerd refuses the request, or if the disk fails, let the action fail with the reason."""
    try:
        yield
    except (Failure, OSError) as error:
        event.fail(str(error))
