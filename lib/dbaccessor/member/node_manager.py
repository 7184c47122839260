"""Starts and stops this controller's own node, and asks it how it sees the cluster."""

from __future__ import annotations

import asyncio
import logging
import math
import threading
import time
from collections.abc import Callable
from concurrent import futures
from pathlib import Path
from typing import Any

from dbaccessor import timing
from dbaccessor.dqlite import local_node, native
from dbaccessor.dqlite.local_node import LocalNode, Probe
from dbaccessor.dqlite.node import Node
from dbaccessor.dqlite.raft import guards
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.member import watchdog
from dbaccessor.member.raft_watch import RaftWatch
from dbaccessor.network.raft_terms import Terms
from dbaccessor.state.identity import Identity

log = logging.getLogger(__name__)

_PROBE_SECONDS = 0.3
_POLL_GAP_SECONDS = 1.5
# A node stops within milliseconds, unless it runs a statement that never ends, and that cannot be interrupted.
_STOP_SECONDS = 10.0
# Nodes that did not stop. They must stay in memory, because their threads call back into this process.
_ABANDONED: list[Node] = []


class NodeManager:
    """Runs at most one node. `probe` is the node's last answer, or None. Any thread may read `terms`."""

    def __init__(self, directory: Path, raft_guards: guards.Guards = guards.NONE) -> None:
        self._directory = directory
        self._guards = raft_guards
        self._node: Node | None = None
        # A call into libdqlite that has not returned yet, and its node, which libdqlite's threads still use.
        self._late: asyncio.Future[Any] | None = None
        self._late_node: Node | None = None
        self._silent_since = math.inf
        self._looked_at = time.monotonic()
        self.local: LocalNode | None = None
        self.probe: Probe | None = None
        # The monotonic time at which the node first named its present leader, or first named none.
        self.leader_since = -math.inf
        self.terms: Terms | None = None
        self.identity: Identity | None = None  # That of the latest start.
        self._name = ""
        self._latency_ms = timing.LATENCY_DEFAULT_MS
        self.raft = RaftWatch()

    @property
    def running(self) -> bool:
        return self._node is not None

    @property
    def restart_reason(self) -> str | None:
        """Return why the node has to restart from its log now, or None."""
        return f"this member cannot follow the leader: {self.raft.fault}" if self.raft.restart_due else None

    @property
    def disk_failure(self) -> str | None:
        """Return the failed write that has stopped raft in the running node, or None."""
        return None if self._node is None else self._node.disk_failure()

    def commit_index(self) -> int | None:
        """Return raft's commit index. None if no node runs, or its library does not tell."""
        return self._node.commit_index() if self._node is not None and native.load().pinned else None

    def leads(self) -> bool | None:
        """Return whether the node led at the last look. None if it runs, but did not answer."""
        if self.probe is None:
            return None if self.running else False
        return self.probe.leader == self._name

    @property
    def silent_seconds(self) -> float:
        """Return for how long the node has reported, without a break, that it knows no leader."""
        return max(0.0, time.monotonic() - self._silent_since)

    @property
    def stuck(self) -> bool:
        """Return whether a call into libdqlite hangs. If so, do not touch the node or its data before `finish`."""
        return self._late is not None and not self._late.done()

    async def start(self, identity: Identity, latency_ms: int, connect: Callable[[str], int]) -> None:
        """Start the node. Raises DbAccessorError if it did not start, RuntimeError if a new process is needed."""
        assert self._node is None
        node = Node(
            identity.dqlite_id,
            identity.name,
            self._directory,
            bind_address=local_node.new_bind_address(identity.dqlite_id),
            connect=connect,
            latency_ms=latency_ms,
        )
        # Create `Terms` before the node listens, because it has to see every raft message to the node.
        terms = self.terms = Terms(identity.dqlite_id, self._guards.new_indexes(node.commit_index))
        self.identity = identity
        call = self._call(node, node.start)
        try:
            await asyncio.wait({call})
            self._came_back()
            call.result()
        except asyncio.CancelledError:
            # The library's start cannot be cancelled. So wait for its end, and stop the node.
            self.terms = None
            await self.finish(_STOP_SECONDS)
            raise
        except BaseException:
            self.terms = None
            raise
        terms.begin(node.stored_term)
        self._node = node
        self._name = identity.name
        self._latency_ms = latency_ms
        self.local = LocalNode(identity.dqlite_id)
        self._silent_since = math.inf
        log.info("node %s is running", identity.name)

    async def ask(self) -> Probe | None:
        """Return how the node sees the cluster. None if it does not run, or does not answer at once."""
        return await self.local.probe(_PROBE_SECONDS) if self.local is not None else None

    async def poll(self) -> None:
        """Ask the node how it sees the cluster, and keep its answer in `probe`."""
        before = self.probe
        self.probe = await self.ask()
        if self.probe is None:
            return
        if before is None or before.leader != self.probe.leader:
            self.leader_since = time.monotonic()
        size_limits.commit_bytes = size_limits.for_commit(self._latency_ms, alone=len(self.probe.members) == 1)
        native.load().guards.apply_limits()

    def pace_snapshots(self) -> None:
        """Adapt the time of the node's next snapshot to its files. Blocks, and any thread may call it."""
        if (node := self._node) is not None:
            node.pace_snapshots()

    def record_leader(self, leader: str) -> None:
        """Update `silent_seconds`; `leader` is "" for none. The count restarts if a probe failed or was not made."""
        now = time.monotonic()
        silent = not leader and self.probe is not None and now - self._looked_at < _POLL_GAP_SECONDS
        self._silent_since = min(self._silent_since, now) if silent else math.inf
        self._looked_at = now

    async def stop(self, limit_seconds: float = _STOP_SECONDS) -> None:
        """Stop the node, and wait for its threads. On a timeout, `stuck` becomes true. Raises DbAccessorError."""
        node = self._node
        self._node = None
        if self.local is not None:
            self.local.close()
        if self.terms is not None:
            self.terms.end()
        self.local = None
        self.probe = None
        self.terms = None
        self.raft.record_stop()
        watchdog.rest()
        if node is None or self.stuck:
            return
        call = self._call(node, node.stop)
        await asyncio.wait({call}, timeout=limit_seconds)
        if not call.done():
            log.error(
                "the node did not stop within %g s: it is waiting for a request that has not finished", limit_seconds
            )
            return
        self._came_back()
        call.result()

    async def finish(self, limit_seconds: float) -> None:
        """Wait for a hanging libdqlite call, then stop its node. On a timeout, abandon the node, but never free it."""
        call = self._late
        node = self._late_node
        if call is None or node is None:
            return
        await asyncio.wait({call}, timeout=limit_seconds)
        if not call.done():
            log.error("the node did not stop; it will exit with this process")
            _ABANDONED.append(node)
            return
        self._came_back()
        if node.running:
            self._node = node
            await self.stop(limit_seconds)

    def _call(self, node: Node, function: Callable[[], Any]) -> asyncio.Future[Any]:
        """Start a call that may never return. It runs in a daemon thread, as asyncio's threads would block the exit."""
        self._late = _in_thread(function)
        self._late_node = node
        return self._late

    def _came_back(self) -> None:
        self._late = self._late_node = None


def _in_thread(call: Callable[[], Any]) -> asyncio.Future[Any]:
    outcome: futures.Future[Any] = futures.Future()
    outcome.set_running_or_notify_cancel()

    def work() -> None:
        try:
            outcome.set_result(call())
        except Exception as error:  # noqa: BLE001 - It is raised again in the caller that waits.
            outcome.set_exception(error)

    threading.Thread(target=work, name="dqlite-call", daemon=True).start()
    waiting = asyncio.wrap_future(outcome)
    # Read the error here: if no caller waits any more, asyncio would log a warning.
    waiting.add_done_callback(lambda done: done.cancelled() or done.exception())
    return waiting
