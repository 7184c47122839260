"""Formats action results and reports action failures."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence

import msgspec
import ops

from controller.unit.failure import Failure

# Each result is passed to `action-set` as a single argument, which Linux limits to 128 KiB.
_MAX_ENTRIES = 300
_MAX_BYTES = 120_000


def listing[T](name: str, entries: Sequence[T], line: Callable[[T], str]) -> dict[str, str]:
    """Return the results of a list action: the total count, and as many entries as fit, as text and as JSON."""
    included = entries[:_MAX_ENTRIES]
    while len(msgspec.json.encode(included)) > _MAX_BYTES:
        included = included[:-1]
    results = {
        "count": str(len(entries)),
        name: "\n".join(map(line, included)),
        "json": msgspec.json.encode(included).decode(),
    }
    return results | ({"not-shown": str(len(entries) - len(included))} if len(entries) > len(included) else {})


def command(line: str) -> str:
    """Return a result that the operator can paste into a shell.

    Juju prints results as YAML, which wraps a long string at about 80 columns unless it contains a line break.
    """
    return f"{line}\n"


@contextlib.contextmanager
def fail_on_error(event: ops.ActionEvent) -> Iterator[None]:
    """Fail the action with the error message if the block raises Failure or OSError."""
    try:
        yield
    except (Failure, OSError) as error:
        event.fail(str(error))
