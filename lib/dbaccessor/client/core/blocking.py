"""Runs the shared coroutines on a blocking driver, without an event loop."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, TypeVar, cast

_T = TypeVar("_T")


def run_blocking(work: Coroutine[Any, Any, _T]) -> _T:
    """Run a coroutine that blocks instead of suspending, and return its result."""
    try:
        work.send(None)
    except StopIteration as end:
        return cast(_T, end.value)
    work.close()
    raise RuntimeError("a blocking request tried to wait on an event loop")
