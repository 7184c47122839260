"""Attaches a process to the replica in a background thread, so that queries need not wait for new connections.

A process is attached while it has an open `ReplicaClient`. A query that finds none goes to the leader, and wakes the
thread, which attaches for later queries. The thread detaches when the replica is withdrawn, or is no longer used.

Queries wait only for the first attempt, because until then they would need new connections to the leader and the
voters.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import os
import queue
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.local_reads import forks, library
from dbaccessor.client.local_reads.replica_client import ReplicaClient
from dbaccessor.client.sync import loop_thread
from dbaccessor.client.sync.client import Client
from dbaccessor.client.sync.session import Limits, Session
from dbaccessor.sql import statements
from dbaccessor.state import status_socket
from dbaccessor.state.hint_socket import LeaderHasBuild, LeaderQuery, Question
from dbaccessor.status import LocalReads, Status
from dbaccessor.support import background_logs, decoding

log = logging.getLogger("dbaccessor.localreads.reader")  # The manual documents the parent logger.

# The pause after an attempt to attach doubles, as long as queries keep asking for another attempt.
_MIN_PAUSE_SECONDS: Final = 0.1
_MAX_PAUSE_SECONDS: Final = 1.0
# The thread checks at this interval whether it should detach.
_CHECK_SECONDS: Final = 1.0
# An idle process detaches after this time. The leader accepts a limited number of clients, and writers need them too.
_UNUSED_SECONDS: Final = 30.0
# On a machine where many processes start together, the first attempt can take this long.
_FIRST_ATTEMPT_SECONDS: Final = 10.0
_LEADER_LIMITS: Final = Limits(wait_seconds=10.0, statement_seconds=10.0, idle_seconds=10.0)
DETACHED: Final = LocalReads(on=False, reason="this process is not connected to the replica yet")
_FORKED: Final = "this process was forked during a local read"


class Attachment:
    """Owns the thread that opens and closes a process's `ReplicaClient`. Thread-safe.

    - `state`: whether the process is attached, or why it is not. Each attempt to attach stores a new object here.
    - `client_with_same_build`: the last ReplicaClient whose leader had the same build of SQLite as this process
    - `used_at`: the `time.monotonic` time at which a query last used the replica. The reader sets it.

    The thread calls `on_detach` after it has closed a ReplicaClient.
    """

    def __init__(self, state_dir: Path, client: Client, on_detach: Callable[[], None]) -> None:
        self.state = DETACHED
        self.client_with_same_build: ReplicaClient | None = None
        self.used_at = 0.0
        self._state_dir = state_dir
        self._client = client
        self._on_detach = on_detach
        self._build = library.build()
        self._pid = os.getpid()
        self._replica_client: ReplicaClient | None = None
        self._closed = threading.Event()
        # Each item wakes the thread, and indicates whether to attach. This is a queue, because an Event would stay
        # locked forever if a signal handler raised an exception inside its `set`.
        self._wakeups: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._wakeups.put(True)
        # The lock is held during the first attempt. The flag is authoritative, because an interrupted waiter may leave
        # the lock held.
        self._is_first_attempt = True
        self._first_attempt = threading.Lock()
        self._first_attempt.acquire()
        self._thread = threading.Thread(target=self._run, name="dbaccessor-reader", daemon=True)
        self._thread.start()

    def replica_client(self) -> ReplicaClient | None:
        """Return the open ReplicaClient. If there is none, return None, and ask the thread to attach."""
        replica_client = self._replica_client
        if replica_client is not None and not replica_client.is_closed:
            return replica_client
        if self._wakeups.empty():
            self._wakeups.put(True)
        return None

    def wait_for_first_attempt(self, seconds: float) -> None:
        """Wait up to `seconds` for the first attempt to attach. Later callers return immediately."""
        if self._is_first_attempt:
            if self._first_attempt.acquire(timeout=max(0.0, min(seconds, _FIRST_ATTEMPT_SECONDS))):
                self._first_attempt.release()
            self._is_first_attempt = False

    def close(self) -> None:
        """Detach, and wait until the thread has ended."""
        self._closed.set()
        self._wakeups.put(False)
        self._thread.join()

    @background_logs.deferred()
    def _run(self) -> None:
        self._make_first_attempt()
        pause_seconds = _MIN_PAUSE_SECONDS
        while not self._closed.is_set():
            try:
                is_requested = self._wakeups.get(timeout=_CHECK_SECONDS)
            except queue.Empty:
                is_requested = False
            loop_thread.stay_in(self._pid)
            if self._should_detach():
                self._detach()
            if is_requested and self._replica_client is None and not self._closed.is_set():
                self.state = self._attach()
                self._closed.wait(pause_seconds)
                loop_thread.stay_in(self._pid)
            pause_seconds = min(2 * pause_seconds, _MAX_PAUSE_SECONDS) if is_requested else _MIN_PAUSE_SECONDS
        self._detach()

    def _make_first_attempt(self) -> None:
        """Attach if the member knows a leader. Otherwise, no query should wait, and `_run` makes the attempt."""
        try:
            with contextlib.suppress(errors.DbAccessorError):  # The client may be closed already.
                if self._is_confirmed_by_member(LeaderQuery()):
                    self.state = self._attach()
        finally:
            self._is_first_attempt = False
            self._first_attempt.release()

    def _should_detach(self) -> bool:
        if self._replica_client is None:
            return False
        is_unused = time.monotonic() > self.used_at + _UNUSED_SECONDS
        # The files of a withdrawn replica are deleted, but they take disk space until all connections are closed.
        return is_unused or not self._replica_client.is_offered()

    def _detach(self) -> None:
        replica_client = self._replica_client
        self._replica_client = None
        self.state = DETACHED
        if replica_client is not None:
            replica_client.close()
        self._on_detach()

    def _attach(self) -> LocalReads:
        """Try to open a ReplicaClient, and return the new `state`."""
        if forks.WATCH.has_inherited_connection:
            warn_once(_FORKED)  # The member is unaware of this, so its status cannot show it.
            return LocalReads(on=False, reason=_FORKED, lasting=True)
        try:
            replica_client = ReplicaClient(self._state_dir, self._client.connector.dialer)
        except OSError as error:
            return self._explain_missing_offer(error)
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(replica_client.close)
            try:
                replica_client.dial(self._find_leader())
                # The builds are compared after the dial. If another member has become the leader in between, the
                # comparison is with the wrong one, but the client then closes at its first use anyway.
                self.client_with_same_build = replica_client if self._has_leaders_build() else None
            except (errors.DbAccessorError, OSError) as error:
                return LocalReads(on=False, reason=str(error))
            on_failure.pop_all()
        self._replica_client = replica_client
        self.used_at = time.monotonic()
        return LocalReads(on=True)

    def _find_leader(self) -> str:
        deadline = time.monotonic() + _LEADER_LIMITS.wait_seconds
        return self._client.call(lambda: self._client.connector.find_leader(deadline=deadline))

    def _is_confirmed_by_member(self, question: Question) -> bool:
        deadline = time.monotonic() + _LEADER_LIMITS.wait_seconds
        return self._client.call(lambda: self._client.connector.is_confirmed_by_member(question, deadline=deadline))

    def _has_leaders_build(self) -> bool:
        """Return whether the leader has the same SQLite build as this process, and log a warning if not."""
        if self._is_confirmed_by_member(LeaderHasBuild(self._build)):
            return True
        session = Session(self._client, CONTROLLER, _LEADER_LIMITS, foreign_keys=False)
        leaders_build = session.run(statements.read(library.BUILD_QUERY), ()).returned.rows[0]
        if leaders_build == self._build:
            return True
        warn_once(
            f"this program's SQLite {self._build[0]} is a different build from the leader's {leaders_build[0]}; install"
            " the same dbaccessor wheel for both"
        )
        return False

    def _explain_missing_offer(self, error: OSError) -> LocalReads:
        """Return why the applier cannot be reached. The member's status usually has a better reason than `error`."""
        with contextlib.suppress(OSError, msgspec.DecodeError):
            reported_state = decoding.from_json(status_socket.ask(self._state_dir), Status).local_reads
            if reported_state is None:
                return LocalReads(on=False, reason=f"the member in {self._state_dir} has no replica", lasting=True)
            if not reported_state.on:
                return reported_state
        return LocalReads(on=False, reason=f"the replica in {self._state_dir} cannot be reached: {error}")


@functools.lru_cache(256)
def warn_once(problem: str) -> None:
    """Log why reads are not local. The cache suppresses repeated messages."""
    log.warning("sending reads to the leader: %s", problem)
