"""Starts and stops this controller's node, and probes its view of the cluster."""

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

from dbaccessor.dqlite import local_node, native
from dbaccessor.dqlite.local_node import LocalNode, Probe
from dbaccessor.dqlite.node import Node
from dbaccessor.dqlite.raft.entries import Committed
from dbaccessor.dqlite.raft.read_index import Indexes
from dbaccessor.member import watchdog
from dbaccessor.member.policy import remedies
from dbaccessor.member.raft_watch import RaftWatch
from dbaccessor.network.raft_terms import Terms
from dbaccessor.state import commit_record
from dbaccessor.state.identity import Identity

log = logging.getLogger(__name__)

_PROBE_SECONDS = 0.3
_POLL_GAP_SECONDS = 1.5
# A node stops within milliseconds, unless it is running an endless statement that cannot be interrupted.
_STOP_SECONDS = 10.0
# Nodes that did not stop. They must stay in memory, because their threads call back into this process.
_ABANDONED: list[Node] = []


class NodeManager:
    """Runs at most one node. `probe` is the node's last response, or None. Any thread may read `terms`."""

    def __init__(self, directory: Path) -> None:
        if advisory := remedies.fallback_sqlite(native.load().sqlite_version):
            log.warning("%s", advisory)
        self._directory = directory
        self._node: Node | None = None
        # A call into libdqlite that has not returned yet, and its node, which libdqlite's threads are still using.
        self._pending_call: asyncio.Future[Any] | None = None
        self._pending_node: Node | None = None
        self._silent_since = math.inf
        self._checked_at = time.monotonic()
        self.local: LocalNode | None = None
        self.probe: Probe | None = None
        # The monotonic time at which the node first reported its current leader, or first reported none.
        self.leader_since = -math.inf
        self.terms: Terms | None = None
        self.identity: Identity | None = None  # The identity used for the latest start.
        self._name = ""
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

    @property
    def has_raft_stopped(self) -> bool:
        return self._node is not None and self._node.has_raft_stopped()

    def commit_index(self) -> int | None:
        """Return raft's commit index, or None if no node is running."""
        return self._node.commit_index() if self._node is not None else None

    def stored_index(self) -> int:
        """Return the index of the last entry on the running node's disk, or 0 if that is unknown."""
        return 0 if self._node is None else self._node.stored_index()

    def is_taking_snapshot(self) -> bool:
        return self._node is not None and self._node.is_taking_snapshot()

    def has_read_parts(self) -> bool:
        """Return whether the running node has applied a part of a transaction."""
        return self._node is not None and self._node.has_read_parts()

    def set_split_bytes(self, split_bytes: int) -> None:
        if self._node is not None:
            self._node.set_split_bytes(split_bytes)

    def log_indexes(self) -> tuple[int, int] | None:
        """Return raft's commit index and last index, or None if no node is running."""
        return None if self._node is None else self._node.log_indexes()

    def leads(self) -> bool | None:
        """Return whether the node was the leader when last probed, or None if it is running but did not respond."""
        if self.probe is None:
            return None if self.running else False
        return self.probe.leader == self._name

    @property
    def silent_seconds(self) -> float:
        """Return how long the node has continuously reported that it has no leader."""
        return max(0.0, time.monotonic() - self._silent_since)

    @property
    def stuck(self) -> bool:
        """Return whether a call into libdqlite is hanging. If so, do not touch the node or its data before `finish`."""
        return self._pending_call is not None and not self._pending_call.done()

    async def start(
        self, identity: Identity, latency_ms: int, connect: Callable[[str], int], committed: Committed | None = None
    ) -> None:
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
        terms = self.terms = Terms(identity.dqlite_id, Indexes(node.commit_index, node.stored_index))
        terms.has_read_parts = node.has_read_parts
        terms.following.committed = committed or Committed()
        self.identity = identity
        call = self._call(node, node.start)
        try:
            await asyncio.wait({call})
            self._clear_pending_call()
            call.result()
        except asyncio.CancelledError:
            # The library call cannot be cancelled, so wait for it to return and then stop the node.
            self.terms = None
            await self.finish(_STOP_SECONDS)
            raise
        except BaseException:
            self.terms = None
            raise
        terms.begin(node.stored_term)
        self._node = node
        self._name = identity.name
        self.local = LocalNode(identity.dqlite_id)
        self._silent_since = math.inf
        log.info("node %s is running", identity.name)

    async def ask(self) -> Probe | None:
        """Return the node's view of the cluster, or None if it is not running or does not respond promptly."""
        return await self.local.probe(_PROBE_SECONDS) if self.local is not None else None

    async def poll(self) -> None:
        """Probe the node, and store its response in `probe`."""
        previous_probe = self.probe
        self.probe = await self.ask()
        if self.probe is None:
            return
        if previous_probe is None or previous_probe.leader != self.probe.leader:
            self.leader_since = time.monotonic()

    def pace_snapshots(self) -> None:
        """Adjust the timing of the node's next snapshot to its files. This blocks, and any thread may call it."""
        if (node := self._node) is not None:
            node.pace_snapshots()

    def record_leader(self, leader: str) -> None:
        """Update `silent_seconds`. `leader` is "" if there is none. A failed or skipped probe resets the count."""
        now = time.monotonic()
        is_leaderless = not leader and self.probe is not None and now - self._checked_at < _POLL_GAP_SECONDS
        self._silent_since = min(self._silent_since, now) if is_leaderless else math.inf
        self._checked_at = now

    async def stop(self, limit_seconds: float = _STOP_SECONDS) -> None:
        """Stop the node, and wait for its threads. On a timeout, `stuck` becomes true. Raises DbAccessorError."""
        node = self._node
        identity = self.identity
        commit_index = None if identity is None else self.commit_index()
        self._node = None
        if self.local is not None:
            self.local.close()
        if self.terms is not None:
            self.terms.end()
        self.local = None
        self.probe = None
        self.terms = None
        self.raft.record_stop()
        watchdog.suspend()
        if node is None or self.stuck:
            return

        def record_and_stop() -> None:
            if identity is not None and commit_index is not None:
                commit_record.save(self._directory.parent, identity, commit_index)
            node.stop()

        call = self._call(node, record_and_stop)
        await asyncio.wait({call}, timeout=limit_seconds)
        if not call.done():
            log.error(
                "the node did not stop within %g s: it is waiting for a request that has not finished", limit_seconds
            )
            return
        self._clear_pending_call()
        call.result()

    async def finish(self, limit_seconds: float) -> None:
        """Wait for a hanging libdqlite call, then stop its node. On a timeout, abandon the node, but never free it."""
        call = self._pending_call
        node = self._pending_node
        if call is None or node is None:
            return
        await asyncio.wait({call}, timeout=limit_seconds)
        if not call.done():
            log.error("the node did not stop; it will exit with this process")
            _ABANDONED.append(node)
            return
        self._clear_pending_call()
        if node.running:
            self._node = node
            await self.stop(limit_seconds)

    def _call(self, node: Node, function: Callable[[], Any]) -> asyncio.Future[Any]:
        """Start a call that may never return, in a daemon thread, because asyncio's threads would block the exit."""
        self._pending_call = _run_in_thread(function)
        self._pending_node = node
        return self._pending_call

    def _clear_pending_call(self) -> None:
        self._pending_call = self._pending_node = None


def _run_in_thread(call: Callable[[], Any]) -> asyncio.Future[Any]:
    outcome: futures.Future[Any] = futures.Future()
    outcome.set_running_or_notify_cancel()

    def work() -> None:
        try:
            outcome.set_result(call())
        except Exception as error:  # noqa: BLE001 - It is raised again in the caller that waits.
            outcome.set_exception(error)

    threading.Thread(target=work, name="dqlite-call", daemon=True).start()
    future = asyncio.wrap_future(outcome)
    # Retrieve the exception here, or asyncio would log a warning if no caller is still waiting.
    future.add_done_callback(lambda completed: completed.cancelled() or completed.exception())
    return future
