"""Runs a blocking call from a coroutine, even in an `atexit` handler, when executors no longer accept work."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Final

# Only these errors guarantee that the executor has not queued the work.
_SHUTDOWN_ERRORS: Final = ("cannot schedule new futures after interpreter shutdown", "can't register atexit")


async def call[T](work: Callable[[], T], executor: Executor | None = None) -> T:
    """Return the result of `work`, which runs on a thread. While the interpreter exits, it blocks the loop instead."""
    context = contextvars.copy_context()
    try:
        result = asyncio.get_running_loop().run_in_executor(executor, context.run, work)
    except RuntimeError as error:
        if not str(error).startswith(_SHUTDOWN_ERRORS):
            raise
    else:
        return await result
    return work()
