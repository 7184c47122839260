"""Runs a blocking call for a coroutine, also in a function of `atexit`, when no executor accepts work any more."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Final, TypeVar

_T = TypeVar("_T")

# Only after these refusals is it certain that the executor has not queued the work.
_REFUSALS_AT_EXIT: Final = ("cannot schedule new futures after interpreter shutdown", "can't register atexit")


async def call(work: Callable[[], _T], executor: Executor | None = None) -> _T:
    """Return the result of `work`, which runs on a thread. While the interpreter exits, it blocks the loop instead."""
    context = contextvars.copy_context()
    try:
        result = asyncio.get_running_loop().run_in_executor(executor, context.run, work)
    except RuntimeError as error:
        if not str(error).startswith(_REFUSALS_AT_EXIT):
            raise
    else:
        return await result
    return work()
