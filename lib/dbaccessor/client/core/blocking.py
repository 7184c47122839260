"""Runs the shared coroutines on a blocking driver, without an event loop."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, cast


def run_blocking[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that blocks instead of suspending, and return its result."""
    try:
        work.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    work.close()
    raise RuntimeError("a blocking request tried to wait on an event loop")
