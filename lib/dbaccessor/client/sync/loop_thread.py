"""An event loop on a thread of its own, also under gevent.

gevent turns threads into greenlets. A loop in a greenlet would count as running in all the others, so a second loop
could not start, and Django would refuse every query. Therefore this is always a thread of the operating system.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from concurrent.futures import Future
from typing import TypeVar

from dbaccessor.client.sync import background_logs

_T = TypeVar("_T")


class LoopThread:
    """A thread of the operating system that runs `loop` until `stop`."""

    def __init__(self, name: str) -> None:
        made: Future[asyncio.AbstractEventLoop] = Future()
        self._ended: Future[None] = Future()
        if _is_under_gevent():
            sys.modules["gevent.monkey"].get_original("_thread", "start_new_thread")(self._run, (made,))
        else:
            threading.Thread(target=self._run, args=(made,), name=name, daemon=True).start()
        self.loop = result(made)

    def stop(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        result(self._ended)

    @background_logs.deferred()
    def _run(self, made: Future[asyncio.AbstractEventLoop]) -> None:
        try:
            loop = asyncio.new_event_loop()  # gevent's sockets belong to the thread that has made them.
        except Exception as error:  # noqa: BLE001
            made.set_exception(error)
            return
        made.set_result(loop)
        try:
            loop.run_forever()
            loop.close()
        finally:
            self._ended.set_result(None)


def result(future: Future[_T]) -> _T:
    """Wait for a future that a loop's thread completes. Without a running timer, gevent takes this for a deadlock."""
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
    """Never return in a forked child. Only under gevent does a thread survive a fork, and its end there would raise."""
    if os.getpid() != pid:
        threading.Event().wait()
