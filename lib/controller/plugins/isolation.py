"""Runs a plugin package's manifolds, and contains their failures as far as a single process can.

- An exit, such as `sys.exit`, is a failure of the worker.
- `asyncio.to_thread` uses a thread pool of the package's own.
- Every stack that runs the package's code has a frame in the file `<plugin NAME>`, so a crash dump names the package.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import dataclasses
import logging
import types
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Final, cast

from controller.engine.engine import sentence
from controller.engine.manifold import EngineError, Getter, Manifold, Worker

log = logging.getLogger(__name__)


# A cancelled worker waits this long for its threads. Its lease is not released in the meantime, but may expire.
_THREADS_SECONDS = 10.0

# The Isolation whose code is running, and its worker's pending thread calls. New tasks inherit both.
_CURRENT: Final = contextvars.ContextVar[tuple["Isolation", set[Future[Any]]]]("isolation")
_ALL_CALLS: Final[set[Future[Any]]] = set()


class Exited(Exception):
    """A plugin raised something that is not an Exception, such as SystemExit."""


class Isolation:
    """Runs one plugin package's code, and contains its failures. A subclass may keep a manifold from starting."""

    def __init__(self, package: str) -> None:
        self.package = package
        self.file = f"<plugin {package}>"
        self._call = _with_filename(_call, self.file)
        self._run = _with_filename(_run, self.file)
        self._pool = ThreadPoolExecutor(thread_name_prefix=f"plugin {package}")

    @property
    def import_problem(self) -> str | None:
        """Why the package must not even be imported."""
        return None

    @property
    def switched_off(self) -> str | None:
        """Why the package's manifolds stay stopped until the operator acts."""
        return None

    def admit(self) -> None:
        """Raise Missing if no manifold of the package may start now."""

    def adapt[T](self, found: T) -> T:
        """Return the value that the package receives in place of `found`, another worker's output."""
        return found

    def call[T](self, function: Callable[..., T], *arguments: object) -> T:
        """Call one of the package's functions. An attempt to exit raises Exited."""
        with self._entered(set()):
            return self._call(function, *arguments)

    def house(self, manifold: Manifold) -> Manifold:
        """Return a copy of the manifold that runs all of its code inside this Isolation."""

        def start(get: Getter) -> Worker:
            def get_adapted[T](name: str, kind: type[T]) -> T:
                return self.adapt(get(name, kind))

            self.admit()
            return _IsolatedWorker(self, self.call(manifold.start, get_adapted))

        isolated = dataclasses.replace(
            manifold,
            start=start,
            output=lambda isolated: self.call(manifold.output, isolated.worker),
            filter=lambda error: self.call(manifold.filter, error),
        )
        if not manifold.constant:
            return isolated
        # The dependency engine expects no error from a constant.
        value = _IsolatedWorker(self, self.call(manifold.start, _no_inputs))
        return dataclasses.replace(isolated, start=lambda _: value)

    async def run(self, worker: Worker) -> None:
        # Single-instance workers provide this, so that the lease is not released while their threads are still running.
        with getattr(worker, "keeping_lease", contextlib.nullcontext)():
            await self._run_with_threads(worker)

    async def _run_with_threads(self, worker: Worker) -> None:
        calls: set[Future[Any]] = set()
        try:
            with self._entered(calls):
                await self._run(worker)
        except asyncio.CancelledError:
            loop = asyncio.get_running_loop()
            deadline = loop.time() + _THREADS_SECONDS
            while calls and loop.time() < deadline:  # noqa: ASYNC110 - The calls finish in other threads.
                await asyncio.sleep(0.05)
            if calls:
                log.warning(
                    "plugin %s has stopped, but %d of its calls are still running in threads", self.package, len(calls)
                )
            raise

    def submit[T](self, function: Callable[[], T], calls: set[Future[Any]]) -> Future[T]:
        future = self._pool.submit(self._call, function)
        for pending in (calls, _ALL_CALLS):
            pending.add(future)
            future.add_done_callback(pending.discard)
        return future

    @contextlib.contextmanager
    def _entered(self, calls: set[Future[Any]]) -> Iterator[None]:
        token = _CURRENT.set((self, calls))
        try:
            yield
        except (Exception, asyncio.CancelledError, GeneratorExit):
            raise
        except BaseException as error:
            raise Exited(sentence(error)) from error
        finally:
            with contextlib.suppress(ValueError):  # The garbage collector closes a coroutine in another context.
                _CURRENT.reset(token)


def run[T](main: Coroutine[Any, Any, T]) -> T:
    """Like asyncio.run, but with a thread pool for each Isolation.

    An exit from another task or a callback stops only that task or callback. KeyboardInterrupt counts as such an exit,
    so handle SIGINT yourself.

    Handle SIGINT yourself, because KeyboardInterrupt counts as such an exit.
    """
    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        loop.set_default_executor(_DispatchingExecutor(thread_name_prefix="asyncio"))
        task = loop.create_task(main)
        while not task.done():
            try:
                loop.run_until_complete(task)
            except (SystemExit, KeyboardInterrupt) as error:  # asyncio lets these two escape from the loop.
                if not task.done():
                    log.exception("a task or callback tried to exit controllerd: %s", sentence(error))
        return task.result()


def is_plugin_callback(handle: asyncio.Handle) -> bool:
    return _CURRENT in handle.get_context()


def has_busy_threads() -> bool:
    """Return whether a plugin's call is still running in a thread, which would block the interpreter's exit."""
    return bool(_ALL_CALLS)


class _DispatchingExecutor(ThreadPoolExecutor):
    """The loop's default executor. It passes a plugin's calls to the thread pool of its package."""

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        current = _CURRENT.get(None)
        if current is None:
            return super().submit(fn, *args, **kwargs)
        return current[0].submit(lambda: fn(*args, **kwargs), current[1])


class _IsolatedWorker:
    """A plugin's worker, whose methods run inside the package's Isolation."""

    def __init__(self, isolation: Isolation, worker: Worker) -> None:
        self.worker = worker
        self._isolation = isolation
        report = getattr(worker, "report", None)
        self.report = (lambda: isolation.call(report)) if callable(report) else None

    async def run(self) -> None:
        await self._isolation.run(self.worker)


def _no_inputs[T](name: str, kind: type[T]) -> T:
    raise EngineError(f"a constant manifold cannot have the input {name}")


def _call[T](function: Callable[..., T], *arguments: object) -> T:
    return function(*arguments)


async def _run(worker: Worker) -> None:
    await worker.run()


def _with_filename[F: Callable[..., Any]](function: F, file: str) -> F:
    return cast(F, types.FunctionType(function.__code__.replace(co_filename=file), globals()))
