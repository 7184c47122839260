"""Restarts a background task without which a member still serves correctly, so that its failure causes no exit."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

log = logging.getLogger(__name__)

_FIRST_DELAY_SECONDS = 1.0
_MAX_DELAY_SECONDS: Final = 60.0


async def keep_running(work: Callable[[], Awaitable[None]]) -> None:
    """Run `work` until it returns or is cancelled. Log each exception, and run it again after a growing delay."""
    delay_seconds = _FIRST_DELAY_SECONDS
    while True:
        try:
            return await work()
        except Exception:
            log.exception("a background task has failed, and will be restarted in %g s", delay_seconds)
        if (task := asyncio.current_task()) is not None and task.cancelling():
            raise asyncio.CancelledError  # The task's cleanup has failed, and its error has replaced the cancellation.
        await asyncio.sleep(delay_seconds)
        delay_seconds = min(2 * delay_seconds, _MAX_DELAY_SECONDS)
