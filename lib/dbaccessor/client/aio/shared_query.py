"""Lets callers that need the same data at the same time share one query.

For example, when a list changes, all agents of a controller ask for the list at once. Without this module, each agent
would cause a read of its own, which a majority has to confirm. A caller that comes during a query gets the answer of
the next query, because the running one may have read older data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

_T = TypeVar("_T")


class SharedQuery(Generic[_T]):
    """Shares the answers of `ask` on one event loop. `ask` never runs twice at once, and must have its own deadline."""

    def __init__(self, ask: Callable[[], Awaitable[_T]]) -> None:
        self._ask = ask
        self._running: asyncio.Task[_T] | None = None
        self._next: asyncio.Task[_T] | None = None

    async def answer(self) -> _T:
        """Return the answer to a query that starts after this call. Raises what `ask` raises."""
        if self._next is None:
            self._next = asyncio.create_task(self._run_after(self._running))
            # Retrieve the exception, or asyncio would log it as never retrieved if all callers have been cancelled.
            self._next.add_done_callback(lambda done: done.cancelled() or done.exception())
        query = self._next
        await asyncio.wait({query})  # Python 3.14's `shield` would log the failure after its caller was cancelled.
        return query.result()

    def cancel(self) -> None:
        """Cancel the queries for good. Callers that wait get CancelledError."""
        for query in (self._running, self._next):
            if query is not None:
                query.cancel()

    async def _run_after(self, before: asyncio.Task[_T] | None) -> _T:
        if before is not None:
            await asyncio.wait({before})
        self._running = self._next
        self._next = None
        return await self._ask()
