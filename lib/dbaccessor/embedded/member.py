"""Runs a member on a thread of its own, in whichever of a machine's processes gets the directory's lock.

The other processes keep trying. So when a web server replaces the worker that runs the node, another one takes over.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import ParamSpec, TypeVar

from dbaccessor import authority, errors, process
from dbaccessor.accessor import DbAccessor
from dbaccessor.conf import BadConf
from dbaccessor.dqlite import native
from dbaccessor.embedded import founding
from dbaccessor.embedded.settings import Settings
from dbaccessor.member import forks
from dbaccessor.network import listener
from dbaccessor.state import directorylock
from dbaccessor.status import Status

log = logging.getLogger(__name__)

_LOCK = "member.lock"
_LOCK_PAUSE_SECONDS = 0.1
# A killed process may release its lock a moment before its port.
_PORT_SECONDS = 2.0
_PORT_REMEDY = "give an address of this machine, and a `port` that no other cluster or program uses there"
_RENEWAL_SECONDS = 24 * 3600.0
_STOP_SECONDS = 40.0

_P = ParamSpec("_P")
_T = TypeVar("_T")


class Member:
    """Starts at once. If it fails before it has served, `check` raises the error. Later, the process exits."""

    def __init__(self, settings: Settings, state_dir: Path) -> None:
        native.load()
        self.is_needed = False
        self._settings = settings
        self._state_dir = state_dir
        self._failure: Exception | None = None
        self._wait = ""
        # Set once this process has found the port free, or another process runs the member.
        self._has_port = threading.Event()
        self._accessor: DbAccessor | None = None
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(_ExecutorUntilExit())
        self._task = self._loop.create_task(self._run())
        self._thread = threading.Thread(target=self._host, name="dbaccessor-member", daemon=True)
        self._thread.start()

    def check(self) -> None:
        """Raise what has kept the member from starting, if anything."""
        if isinstance(self._failure, BadConf | authority.NotDone | OSError):
            raise errors.Refused(f"the member cannot start: {self._failure}") from self._failure
        if self._failure is not None:
            raise self._failure

    def require_port(self, deadline: float) -> None:
        """Raise NotReady unless the member can listen. Waits briefly, at most until this time of `time.monotonic`."""
        if not self._has_port.wait(min(_PORT_SECONDS / 4, deadline - time.monotonic())):
            raise errors.NotReady("the member does not listen yet")

    def status(self) -> Status | None:
        """Return the node's status, or None while no node runs in this process."""

        async def ask() -> Status | None:
            return None if self._accessor is None else self._accessor.describe()

        if not self._thread.is_alive():
            return None
        return asyncio.run_coroutine_threadsafe(ask(), self._loop).result(_STOP_SECONDS)

    def waits_for(self) -> str:
        """Return why this member does not serve, "" if it does, or if another process runs it."""
        status = self.status()
        if status is None:
            return self._wait
        return "; ".join(f"{wait.reason} ({wait.remedy})" if wait.remedy else wait.reason for wait in status.waits)

    def stop(self) -> None:
        """Hand leadership over, and stop the node. Idempotent."""
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._task.cancel)
        self._thread.join(_STOP_SECONDS)

    def _host(self) -> None:
        possessions = forks.NodeResources((self._state_dir / _LOCK,), self._settings.port)
        try:
            with forks.withholding(lambda: possessions), contextlib.suppress(asyncio.CancelledError):
                self._loop.run_until_complete(self._task)
        except Exception as error:
            self._failure = error
            if self.is_needed and not self._task.cancelling():
                with process.ends_on_error():
                    raise
            log.error("the member in %s has ended: %s", self._state_dir, error)
        finally:
            self._loop.close()

    async def _run(self) -> None:
        self._state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        with contextlib.ExitStack() as lock:
            while not self._take_lock(lock):
                self._has_port.set()
                await asyncio.sleep(_LOCK_PAUSE_SECONDS)
            await self._check_port()
            self._sign()
            found = await founding.may_found(self._settings, self._state_dir, self._record_wait)
            self._settings.write_conf(self._state_dir, found=found)
            process.prepare()
            self._accessor = DbAccessor(self._state_dir, ready_seconds=math.inf)
            async with self._accessor:
                self.is_needed = True
                while True:
                    await asyncio.sleep(_RENEWAL_SECONDS)
                    try:
                        self._sign()
                    except (authority.NotDone, OSError) as error:
                        log.error("this member's certificate was not renewed: %s", error)

    def _take_lock(self, lock: contextlib.ExitStack) -> bool:
        try:
            lock.enter_context(directorylock.sole_owner(self._state_dir, _LOCK))
        except directorylock.Owned:
            return False
        return True

    async def _check_port(self) -> None:
        """Raise Refused if the member cannot listen. A process that serves already lets the worker retry instead."""
        address, port = self._settings.address or "", self._settings.port
        deadline = self._loop.time() + _PORT_SECONDS
        while not self.is_needed:
            try:
                listener.open_listener(address, port).close()
                break
            except listener.CannotListen as error:
                self._wait = f"the member in {self._state_dir} cannot listen on {address} port {port}: {error.cause}"
                if self._loop.time() >= deadline:
                    raise errors.Refused(f"{self._wait}; {_PORT_REMEDY}") from error
            await asyncio.sleep(_LOCK_PAUSE_SECONDS)
        self._wait = ""
        self._has_port.set()

    def _sign(self) -> None:
        if self._settings.secret is not None:
            authority.sign(self._settings.secret, self._settings.own_id, self._state_dir)

    def _record_wait(self, reason: str) -> None:
        if reason != self._wait:
            log.info("%s", reason)
        self._wait = reason


class _ExecutorUntilExit(ThreadPoolExecutor):
    """Python closes all thread pools before it runs the `atexit` functions, but the node needs threads to stop."""

    def submit(self, fn: Callable[_P, _T], /, *args: _P.args, **kwargs: _P.kwargs) -> Future[_T]:
        with contextlib.suppress(RuntimeError):
            return super().submit(fn, *args, **kwargs)
        future: Future[_T] = Future()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(fn(*args, **kwargs))
                except BaseException as error:  # noqa: BLE001
                    future.set_exception(error)

        threading.Thread(target=run, daemon=True).start()
        return future
