"""Coalesces concurrent requests for the same data into one query.

For example, when a list changes, all of a controller's agents request it at the same time, and each would otherwise
cause its own read, which a majority has to confirm. A caller that arrives during a query gets the result of the next
one, because the running query may have read older data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable


class SharedQuery[T]:
    """Shares the results of `ask` on one event loop. Calls to `ask` never overlap, and it must have its own timeout."""

    def __init__(self, ask: Callable[[], Awaitable[T]]) -> None:
        self._ask = ask
        self._running: asyncio.Task[T] | None = None
        self._next: asyncio.Task[T] | None = None

    async def answer(self) -> T:
        """Return the result of a query that starts after this call. Raises whatever `ask` raises."""
        if self._next is None:
            self._next = asyncio.create_task(self._run_after(self._running))
            # Retrieve the exception, or asyncio would log it as never retrieved if all callers have been cancelled.
            self._next.add_done_callback(lambda task: task.cancelled() or task.exception())
        query = self._next
        await asyncio.wait({query})  # Python 3.14's `shield` would log the failure after its caller was cancelled.
        return query.result()

    def cancel(self) -> None:
        """Cancel the queries permanently. Waiting callers get CancelledError."""
        for query in (self._running, self._next):
            if query is not None:
                query.cancel()

    async def _run_after(self, previous: asyncio.Task[T] | None) -> T:
        if previous is not None:
            await asyncio.wait({previous})
        self._running = self._next
        self._next = None
        return await self._ask()
