"""Runs an event loop in a dedicated thread, even under gevent.

gevent turns threads into greenlets. A loop in a greenlet would count as running in all the others, so a second loop
could not start, and Django would refuse every query. The loop therefore always gets a real OS thread.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from concurrent.futures import Future

from dbaccessor.support import background_logs


class LoopThread:
    """An OS thread that runs `loop` until `stop` is called."""

    def __init__(self, name: str) -> None:
        loop_future: Future[asyncio.AbstractEventLoop] = Future()
        self._ended: Future[None] = Future()
        if _is_under_gevent():
            sys.modules["gevent.monkey"].get_original("_thread", "start_new_thread")(self._run, (loop_future,))
        else:
            threading.Thread(target=self._run, args=(loop_future,), name=name, daemon=True).start()
        self.loop = result(loop_future)

    def stop(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        result(self._ended)

    @background_logs.deferred()
    def _run(self, loop_future: Future[asyncio.AbstractEventLoop]) -> None:
        try:
            loop = asyncio.new_event_loop()  # gevent's sockets belong to the thread that created them.
        except Exception as error:  # noqa: BLE001
            loop_future.set_exception(error)
            return
        loop_future.set_result(loop)
        try:
            loop.run_forever()
            loop.close()
        finally:
            self._ended.set_result(None)


def result[T](future: Future[T]) -> T:
    """Wait for a future that a loop's thread completes. Without a running timer, gevent would report a deadlock."""
    if not _is_under_gevent():
        return future.result()
    with sys.modules["gevent"].get_hub().loop.timer(1, 1) as timer:
        timer.start(lambda: None)
        try:
            return future.result()
        finally:
            timer.stop()


def _is_under_gevent() -> bool:
    return bool((monkey := sys.modules.get("gevent.monkey")) and monkey.is_module_patched("threading"))


def stay_in(pid: int) -> None:
    """Block forever in a forked child. A thread survives a fork only under gevent, where its exit would raise."""
    if os.getpid() != pid:
        threading.Event().wait()
