"""The proxy's thread. It has its own event loop, so that the controller's other work does not delay raft."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import CancelledError, Future
from typing import Any, TypeVar

_T = TypeVar("_T")


class ProxyThread:
    """Owns the tasks that serve the proxy's connections, and those in `background`. Fill that list before `start`."""

    def __init__(self) -> None:
        self.background: list[Callable[[], Coroutine[Any, Any, None]]] = []
        self.serving: set[asyncio.Task[None]] = set()
        self._thread = threading.Thread(target=lambda: self.loop.run_forever(), name="dqlite-proxy", daemon=True)
        self._background_tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        self.loop = asyncio.new_event_loop()
        self._thread.start()
        self.loop.call_soon_threadsafe(self._start_background)

    @property
    def is_running(self) -> bool:
        return self._thread.is_alive()

    async def stop(self) -> None:
        """Cancel the tasks and stop the thread. Call this on another event loop."""
        await self.call(_cancel(self._background_tasks))
        await self.call(self.drop_connections())
        self.loop.call_soon_threadsafe(self.loop.stop)
        await asyncio.to_thread(self._thread.join, 5)
        self.loop.close()

    async def call(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run `work` on the thread, and return its result. Call this on another event loop."""
        future: Future[_T] = asyncio.run_coroutine_threadsafe(work, self.loop)
        return await asyncio.wrap_future(future)

    def wait_for(self, work: Coroutine[Any, Any, _T], limit_seconds: float) -> _T:
        """Run `work` on the thread, and return its result. Blocks. Raises TimeoutError or ConnectionAbortedError."""
        try:
            future = asyncio.run_coroutine_threadsafe(work, self.loop)
        except RuntimeError as error:
            work.close()
            raise ConnectionAbortedError("this member is stopping") from error
        try:
            return future.result(limit_seconds)
        except CancelledError as error:
            raise ConnectionAbortedError("this member is stopping") from error
        except TimeoutError:
            future.cancel()
            raise

    # Everything below runs on the thread itself.

    def start_connection_task(self, work: Coroutine[Any, Any, None], close: Callable[[], None]) -> asyncio.Task[None]:
        """Run `work`, which serves one connection. When its task ends, call `close`, even if `work` never started."""
        task = self.loop.create_task(work)
        self.serving.add(task)
        task.add_done_callback(self.serving.discard)
        # Use a callback, because a task that is cancelled before it starts never runs its `finally` blocks.
        task.add_done_callback(lambda _: close())
        return task

    async def drop_connections(self) -> None:
        await _cancel(list(self.serving))

    def _start_background(self) -> None:
        self._background_tasks = [self.loop.create_task(work()) for work in self.background]


async def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
