"""The dependency engine: runs every worker whose inputs are available, and restarts a worker when an input changes.

There is one rule: when a worker starts or exits, every worker that has it as an input is *bounced*. A bounce
restarts a running worker and starts a stopped one. A worker is started even if its inputs are missing. It then raises
Missing when it requests such an input, and stays stopped until the next bounce. The dependency engine therefore needs
neither a start order nor a record of which inputs are available.

docs/explanation/workers.md has a table of what happens when a worker exits.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import logging
import math
import random
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Any

import msgspec

from controller.engine.manifold import (
    Bounce,
    EngineError,
    Getter,
    Manifold,
    Manifolds,
    Missing,
    Uninstall,
    Worker,
    check,
)

log = logging.getLogger(__name__)


_TIMEOUT_SECONDS = 10.0
# A worker has recovered once it has run for twice as long as it did before it failed, within these limits.
_MIN_RECOVERY_SECONDS = 10.0
_MAX_RECOVERY_SECONDS = 3 * 3600.0


@dataclass(frozen=True)
class Delays:
    """The delays before a worker is restarted, in seconds. The values are the same as in Juju.

    The delay after an error is error * factor ^ (recent errors - 1), at most `longest`, times a random 0.9 to 1.1. If
    the worker has run for `reset_after` before an error, the count of recent errors is reset to one.
    """

    bounce: float = 0.01
    error: float = 3.0
    factor: float = 1.2
    longest: float = 120.0
    reset_after: float = 60.0

    def after(self, recent_errors: int) -> float:
        return float(min(self.error * self.factor ** max(0, recent_errors - 1), self.longest))


@dataclass(frozen=True)
class Failure:
    """Records that a worker has failed `count` times in a row. It recovers by running for `recovery_seconds`."""

    count: int
    reason: str
    recovery_seconds: float


@dataclass
class _Node:
    """The current state of one manifold. `task` waits for the start delay, then starts and runs the worker."""

    manifold: Manifold
    worker: Worker | None = None
    task: asyncio.Task[None] | None = None
    stopping: bool = False
    uninstalled: bool = False
    held_back: bool = False
    state: str = "stopped"
    since: float = field(default_factory=time.time)
    why: str = "not started yet"
    code: str = ""  # "failed" or "missing", if that is why the worker has stopped.
    starts: int = 0
    recent_errors: int = 0
    started_at: float = 0.0
    hurry: asyncio.Event = field(default_factory=asyncio.Event)


class Engine:
    """Runs a table of manifolds, starting and stopping each worker as its inputs come and go."""

    def __init__(
        self,
        manifolds: Manifolds,
        *,
        delays: Delays | None = None,
        is_fatal: Callable[[BaseException], bool] = lambda _: False,
        on_start: Callable[[str], None] = lambda _: None,
        abandon_seconds: Callable[[str], float] = lambda _: math.inf,
        rng: random.Random | None = None,
    ) -> None:
        """Set up the dependency engine. `run` starts the workers.

        `on_start` is called with the name of each worker that starts. When the dependency engine shuts down, it stops
        each worker before the worker's inputs. It waits at most `abandon_seconds(name)` for each worker.
        """
        check(manifolds)
        self._nodes = {name: _Node(manifold) for name, manifold in manifolds.items()}
        for name, node in self._nodes.items():
            if node.manifold.constant:
                node.worker = node.manifold.start(self._make_getter(name, node.manifold))
                node.starts = 1
                self._set_state(node, "started", "")
        self._delays = delays or Delays()
        self._is_fatal = is_fatal
        self._on_start = on_start
        self._abandon_seconds = abandon_seconds
        self.abandoned: tuple[str, ...] = ()
        self._rng = rng or random.Random()
        self._failures: dict[str, Failure] = {}
        self._fatal: Exception | None = None
        self._ending = asyncio.Event()
        self._running = False

    async def run(self) -> None:
        """Run the workers until `end` is called, this call is cancelled, or a worker fails with a fatal error.

        Then stop all workers, each before its inputs. Raises the fatal error, if there was one. `abandoned` lists the
        workers that did not stop in time and may still be running.
        """
        self._running = True
        try:
            for name in list(self._nodes):
                self._schedule_start(name, 0.0)
            await self._ending.wait()
        finally:
            self._running = False
            await self._stop_all()
        if self._fatal is not None:
            raise self._fatal

    def report(self) -> dict[str, Any]:
        """Return each manifold's state, when and why it got this state, and its worker's own report."""
        return {
            "state": "started" if self._running else "stopped",
            "manifolds": {name: self._report_node(node) for name, node in sorted(self._nodes.items())},
            **({"error": str(self._fatal)} if self._fatal is not None else {}),
        }

    def failures(self) -> dict[str, Failure]:
        """Return the workers that have failed, and have not since recovered or exited for another reason."""
        now = asyncio.get_running_loop().time()
        return {
            name: failure
            for name, failure in self._failures.items()
            if self._nodes[name].worker is None or now - self._nodes[name].started_at < failure.recovery_seconds
        }

    def end(self) -> None:
        self._ending.set()

    def hold_back(self, name: str) -> None:
        """Stop this worker until `let_go` is called. Workers that depend on it stop too."""
        self._nodes[name].held_back = True
        self._request_stop(self._nodes[name], "held back")

    def let_go(self, name: str) -> None:
        """Allow a worker that was stopped by `hold_back` to start again."""
        self._nodes[name].held_back = False
        self._schedule_start(name, self._delays.bounce)

    def bounce(self, names: Collection[str], *, only_missing: bool = False) -> None:
        """Bounce these workers as if an input had changed, ignoring unknown names.

        With `only_missing`, only the workers that raised Missing are bounced.
        """
        for name in self._nodes.keys() & names:
            if not only_missing or self._nodes[name].code == "missing":
                self._bounce(name, self._nodes[name])

    # Starting and stopping one worker

    def _schedule_start(self, name: str, delay_seconds: float) -> None:
        node = self._nodes[name]
        if not self._running or node.uninstalled or node.held_back or node.task is not None or node.manifold.constant:
            return
        # Clear `hurry` here. The task would clear it too late, and lose a `_bounce` that came before its first step.
        node.hurry.clear()
        node.task = asyncio.get_running_loop().create_task(self._supervise(name, node, delay_seconds), name=name)
        node.task.add_done_callback(functools.partial(self._finish_unstarted, name, node))

    async def _supervise(self, name: str, node: _Node, delay_seconds: float) -> None:
        error: Exception | None = None
        try:
            if delay_seconds:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(delay_seconds):
                        await node.hurry.wait()  # Set when an input has changed.
            error = await self._start_and_run(name, node)
        except asyncio.CancelledError:
            error = self._error_for_cancellation(node)
        self._finish(name, node, error)

    def _finish_unstarted(self, name: str, node: _Node, task: asyncio.Task[None]) -> None:
        """Handle a task that was cancelled before its first step, and so never ran any of `_supervise`."""
        if node.task is task and task.cancelled():
            self._finish(name, node, self._error_for_cancellation(node))

    def _error_for_cancellation(self, node: _Node) -> Exception | None:
        if node.stopping or not self._running:
            return None
        # The dependency engine did not cancel this task, so other code cancelled something that the worker was
        # awaiting. Treat this as a failure, which delays the restart. Otherwise it could repeat in a tight loop.
        return self._apply_filter(node, EngineError("cancelled from outside the dependency engine"))

    def _finish(self, name: str, node: _Node, error: Exception | None) -> None:
        told_to_stop = node.stopping or not self._running
        was_running = node.worker is not None
        node.worker = None
        node.task = None
        node.stopping = False
        self._handle_exit(name, node, error, told_to_stop=told_to_stop)
        if was_running and self._running:
            self._bounce_dependants(name)

    async def _start_and_run(self, name: str, node: _Node) -> Exception | None:
        node.started_at = asyncio.get_running_loop().time()
        try:
            worker = node.manifold.start(self._make_getter(name, node.manifold))
            node.worker = worker
            node.starts = node.starts + 1
            self._set_state(node, "started", "")
            log.debug("%s started", name)
            self._on_start(name)
            self._bounce_dependants(name)
            await worker.run()
        except Exception as error:  # noqa: BLE001 - `_handle_exit` handles every error.
            return self._apply_filter(node, error)
        return None

    @staticmethod
    def _apply_filter(node: _Node, error: Exception) -> Exception | None:
        try:
            return node.manifold.filter(error)
        except Exception as filter_error:  # noqa: BLE001 - A filter may fail too.
            return filter_error

    def _handle_exit(self, name: str, node: _Node, error: Exception | None, *, told_to_stop: bool) -> None:
        run_seconds = asyncio.get_running_loop().time() - node.started_at
        is_expected = error is None or isinstance(error, Missing | Bounce | Uninstall)
        previous_failure = self._failures.pop(name, None)
        count = (
            previous_failure.count
            if previous_failure is not None and run_seconds < previous_failure.recovery_seconds
            else 0
        )
        if previous_failure is not None and count and told_to_stop:
            self._failures[name] = previous_failure
        if error is not None and not is_expected and self._is_fatal(error):
            self._set_state(node, "stopped", f"fatal: {error}", "failed")
            self._fatal = self._fatal or error
            self._ending.set()
        elif told_to_stop:
            # Restart the worker even after Missing or Uninstall, because those errors refer to the old inputs. The
            # inputs have already changed, so no later `_bounce` would start it.
            if not is_expected:
                log.error("%s failed while stopping: %s", name, sentence(error), exc_info=error)
            self._set_state(node, "stopped", "asked to stop")
            self._schedule_start(name, self._delays.bounce)
        elif error is None:
            self._set_state(node, "stopped", "finished")
            node.recent_errors = 0
        elif isinstance(error, Missing):
            self._set_state(node, "stopped", f"missing: {error}", "missing")
            node.recent_errors = 1
        elif isinstance(error, Bounce):
            self._set_state(node, "stopped", f"bounced: {error}" if str(error) else "bounced")
            self._schedule_start(name, self._delays.bounce)
        elif isinstance(error, Uninstall):
            self._set_state(node, "uninstalled", str(error) or "no longer needed")
            node.uninstalled = True
        else:
            node.recent_errors = 1 if run_seconds >= self._delays.reset_after else node.recent_errors + 1
            delay = self._delays.after(node.recent_errors) * self._rng.uniform(0.9, 1.1)
            reason = sentence(error)
            log.error("%s failed, restarting it in %.1f s: %s", name, delay, reason, exc_info=error)
            self._set_state(node, "stopped", f"failed: {reason}", "failed")
            recovery_seconds = min(max(2 * run_seconds, _MIN_RECOVERY_SECONDS), _MAX_RECOVERY_SECONDS)
            self._failures[name] = Failure(count + 1, reason, recovery_seconds)
            self._schedule_start(name, delay)

    def _bounce_dependants(self, name: str) -> None:
        for other, node in self._nodes.items():
            if name in node.manifold.inputs:
                self._bounce(other, node)

    def _bounce(self, name: str, node: _Node) -> None:
        """Restart the worker if it is running, or start it if it is not.

        If the worker is still in its start delay, only cut the delay short: it will get the new inputs when it starts.
        """
        if node.task is None:
            self._schedule_start(name, self._delays.bounce)
        elif node.worker is None:
            node.hurry.set()
        else:
            self._request_stop(node, "an input changed")

    def _request_stop(self, node: _Node, why: str) -> None:
        """Cancel the worker's task, but only once: a second cancellation would interrupt its clean-up."""
        if node.task is not None and not node.stopping:
            node.stopping = True
            self._set_state(node, "stopping", why)
            node.task.cancel()

    async def _stop_all(self) -> None:
        """Stop all workers, each before its inputs.

        If this call is cancelled, it still stops all workers first. Otherwise some of them would run forever.
        """
        cancellation: asyncio.CancelledError | None = None
        while tasks := self._running_tasks():
            inputs_in_use = {i for name in tasks for i in self._nodes[name].manifold.inputs}
            leaves = {name: task for name, task in tasks.items() if name not in inputs_in_use}
            for name in leaves:
                self._request_stop(self._nodes[name], "the dependency engine is stopping")
            try:
                await self._wait_for(leaves)
            except asyncio.CancelledError as error:
                cancellation = error
        if cancellation is not None:
            raise cancellation

    def _running_tasks(self) -> dict[str, asyncio.Task[None]]:
        # Also check `task.done()`: `_finish_unstarted` only clears `node.task` in the next loop iteration.
        tasks = {name: node.task for name, node in self._nodes.items() if name not in self.abandoned}
        return {name: task for name, task in tasks.items() if task is not None and not task.done()}

    async def _wait_for(self, tasks: dict[str, asyncio.Task[None]]) -> None:
        await asyncio.sleep(0)  # Most workers exit within one loop iteration, which avoids the timed wait below.
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        deadlines = {name: started_at + self._abandon_seconds(name) for name in tasks}
        while running := {n: t for n, t in tasks.items() if not t.done() and n not in self.abandoned}:
            wait_seconds = max(0.0, min(_TIMEOUT_SECONDS, min(deadlines[name] for name in running) - loop.time()))
            _, pending = await asyncio.wait(running.values(), timeout=wait_seconds)
            names = sorted(name for name, task in running.items() if task in pending)
            for name in names:
                if loop.time() >= deadlines[name]:
                    log.error(
                        "%s has not stopped after %g s: stopping its inputs anyway", name, loop.time() - started_at
                    )
                    self.abandoned += (name,)
                elif wait_seconds == _TIMEOUT_SECONDS:
                    log.warning("still running %g s after being asked to stop: %s", loop.time() - started_at, name)

    def output(self, name: str) -> object:
        """Return the output of this worker. Raises Missing if it is not running or has no output yet."""
        node = self._nodes.get(name)
        if node is None or node.worker is None or node.stopping:
            raise Missing(name)
        try:
            return node.manifold.output(node.worker)
        except Missing as error:
            raise Missing(f"{name}: {error}") from error

    def _make_getter(self, worker: str, manifold: Manifold) -> Getter:
        def get[T](name: str, kind: type[T]) -> T:
            if name not in manifold.inputs:
                raise EngineError(f"{worker} requested {name}, which it did not declare as an input")
            output = self.output(name)
            if not isinstance(output, kind):
                raise Missing(f"{name} offers {type(output).__name__}, not {kind.__name__}")
            return output

        return get

    @staticmethod
    def _set_state(node: _Node, state: str, why: str, code: str = "") -> None:
        node.code = code
        why = why.encode(errors="replace").decode()  # An error may name a file whose name is not UTF-8.
        if (node.state, node.why) != (state, why):
            node.state = state
            node.why = why
            node.since = time.time()

    @staticmethod
    def _report_node(node: _Node) -> dict[str, Any]:
        entry: dict[str, Any] = {
            "state": node.state,
            "since": time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(node.since)),
            "inputs": sorted(node.manifold.inputs),
            "start-count": node.starts,
        }
        if node.why:
            entry["why"] = node.why
        if node.code:
            entry["code"] = node.code
        report = getattr(node.worker, "report", None)
        if callable(report):
            with contextlib.suppress(Exception):  # A worker's faulty `report` must not break the whole report.
                # Encode each report separately, so that one that cannot be encoded doesn't lose the others.
                entry["report"] = json.loads(msgspec.json.encode(report(), enc_hook=repr))
        return entry


def sentence(error: BaseException | None) -> str:
    """Format an error as its class name, followed by its message if it has one."""
    text = str(error).encode(errors="replace").decode()  # The text may name a file whose name is not UTF-8.
    return f"{type(error).__name__}: {text}" if text else type(error).__name__
