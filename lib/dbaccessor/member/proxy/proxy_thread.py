"""The proxy's thread. It has its own event loop, so that the controller's other work does not delay raft."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import CancelledError, Future
from typing import Any

from dbaccessor.support import exits, optional_tasks


class ProxyThread:
    """Owns the tasks that serve the proxy's connections, and those in `background` and `optional`.

    Fill both lists before `start`. If a task in `background` fails, the member stops. One in `optional` is restarted.
    """

    def __init__(self) -> None:
        self.background: list[Callable[[], Coroutine[Any, Any, None]]] = []
        self.optional: list[Callable[[], Coroutine[Any, Any, None]]] = []
        self.serving: set[asyncio.Task[None]] = set()
        self._thread = threading.Thread(target=self._run, name="dqlite-proxy", daemon=True)
        self._background_tasks: list[asyncio.Task[None]] = []
        self._failure: BaseException | None = None

    def start(self) -> None:
        self.loop = asyncio.new_event_loop()
        exits.watch_loop(self.loop)
        self._thread.start()
        self.loop.call_soon_threadsafe(self._start_background)

    @property
    def is_running(self) -> bool:
        return self._thread.is_alive()

    def raise_if_failed(self) -> None:
        """Raise RuntimeError if the thread or an essential task has died, for example for lack of memory."""
        if self._failure is not None:
            raise RuntimeError(f"the proxy has failed: {self._failure!r}") from self._failure

    async def stop(self) -> None:
        """Cancel the tasks and stop the thread. Call this on another event loop."""
        await self.call(_cancel(self._background_tasks))
        await self.call(self.drop_connections())
        self.loop.call_soon_threadsafe(self.loop.stop)
        await asyncio.to_thread(self._thread.join, 5)
        self.loop.close()

    async def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run `work` on the thread, and return its result. Call this on another event loop."""
        future: Future[T] = asyncio.run_coroutine_threadsafe(work, self.loop)
        return await asyncio.wrap_future(future)

    def wait_for[T](self, work: Coroutine[Any, Any, T], limit_seconds: float) -> T:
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

    def start_essential_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `work`, without which the member cannot serve. `raise_if_failed` reports its exception."""
        task = self.loop.create_task(work)
        task.add_done_callback(self._record_failure)
        return task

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
        self._background_tasks = [self.start_essential_task(work()) for work in self.background]
        self._background_tasks += [self.loop.create_task(optional_tasks.keep_running(work)) for work in self.optional]

    def _record_failure(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            self._failure = self._failure or task.exception()

    def _run(self) -> None:
        # Resume after a failure, because other threads may be waiting for a call, and the worker has to stop the proxy.
        while True:
            try:
                self.loop.run_forever()
            except MemoryError as error:
                self._failure = error
            else:
                return


async def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
