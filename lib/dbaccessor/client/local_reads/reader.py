"""What the threads of one process share to read the copy. A read never waits for a connection: it asks the leader."""

from __future__ import annotations

import contextlib
import functools
import logging
import os
import queue
import sqlite3
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.local_reads import library, queries, shared_state
from dbaccessor.client.local_reads.queries import CopyConnection, Definitions
from dbaccessor.client.local_reads.replica_client import ReplicaClient
from dbaccessor.client.sync import background_logs, loop_thread
from dbaccessor.client.sync.client import Client
from dbaccessor.client.sync.session import Limits, Session
from dbaccessor.dqlite import udf_loader
from dbaccessor.sql import statements
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import Value
from dbaccessor.state import status_socket
from dbaccessor.status import LocalReads, Status
from dbaccessor.support import decoding, interruptions

log = logging.getLogger("dbaccessor.localreads.reader")  # The manual names the parent logger.

VERBS: Final = ("SELECT", "VALUES")
_PAUSE_SECONDS: Final = 0.1
_LOOK_SECONDS: Final = 1.0
# A replica client takes one of the leader's places for clients, which writers need too.
_UNUSED_SECONDS: Final = 30.0
_LEADER_LIMITS: Final = Limits(10.0, 10.0, 10.0)
_MAX_IDLE: Final = 16
_STARTING: Final = LocalReads(False, "this process is not connected to the copy yet")
_FORKED: Final = "this process was forked during a local read"
# SQLite's codes for trouble with the files, not with the query: BUSY, READONLY, IOERR, CORRUPT, CANTOPEN and PROTOCOL.
_OF_THE_FILES: Final = (5, 8, 10, 11, 14, 15)
# A query that fails in one of these ways would only exhaust the leader's memory or disk too.
_TOO_COSTLY: Final = (sqlite3.SQLITE_TOOBIG, sqlite3.SQLITE_FULL)


class _Idle(NamedTuple):
    """An open connection to a copy, with what a query must match in order to use it."""

    key: tuple[ReplicaClient, str, Definitions, tuple[str, ...]]
    connection: CopyConnection
    path: str
    stamp: tuple[int, int] | None = None  # That of the file when the applier last vouched for it.


class LocalReader:
    """Runs the queries of one process on the copy.

    Thread-safe. `state` says whether this process reads locally. Each attempt to attach makes a new one.
    """

    def __init__(self, state_dir: Path, client: Client) -> None:
        self.state = _STARTING
        self._state_dir = state_dir
        self.client = client
        self._pid = os.getpid()
        self._replica: ReplicaClient | None = None
        self._used_at = 0.0
        self._build = library.build()
        self._like_the_leader: ReplicaClient | None = (
            None  # The last replica client whose leader has this build of SQLite.
        )
        self._idle: list[_Idle] = []
        self._results = queries.OpenResults()
        self._lock = threading.RLock()  # The garbage collector may end a result while this thread holds it.
        self._closed = threading.Event()
        # Wakes the thread. An Event would stay locked for good if a signal handler raised within its `set`.
        self._wanted: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._wanted.put(True)
        self._thread = threading.Thread(target=self._attend, name="dbaccessor-reader", daemon=True)
        self._thread.start()
        _forks.readers.add(self)

    def read(
        self,
        database: str,
        statement: Statement,
        values: tuple[Value, ...],
        since: float,
        seconds: float,
        definitions: Definitions = (),
        is_given_up: Callable[[], bool] | None = None,
        schema_version: int | None = None,
    ) -> Rows | None:
        """Return a result with all that was committed before `since`, or None if the leader must answer.

        Raises NotReady after `seconds`, or once `is_given_up`. Raises Refused if a value is too big, or the disk is
        full. With `definitions`, which the leader lacks, it raises any error of the query. With `schema_version`, only
        a result of that version is returned.
        """
        replica = self.replica()
        if replica is None or statement.verb not in VERBS or database == CONTROLLER:
            return None
        if statement.may_yield_nul and not definitions:
            return None  # The copy would return a text that the leader refuses.
        if replica is not self._like_the_leader and not definitions:
            return None
        self._used_at = time.monotonic()
        if not replica.is_fresh(since):
            return None
        try:
            if (idle := self._acquire(replica, database, definitions)) is None:
                return None
            rows = idle.connection.run(
                statement, values, seconds, is_given_up, lambda: self._release(idle), schema_version
            )
            return self._results.add(rows)
        except queries.OtherSchema:
            return None
        except sqlite3.Error as error:
            interruptions.pass_on(error)
            if str(error).startswith("malformed database schema"):
                problem = f"this program's SQLite {self._build[0]} cannot read the schema of {database}: {error}"
                if definitions:
                    raise errors.Refused(f"the query needs a local read, but {problem}") from error
                _warn_once(problem)
            code = getattr(error, "sqlite_errorcode", 0) & 0xFF
            if code in _TOO_COSTLY or (definitions and code not in _OF_THE_FILES):
                raise queries.translate(error) from error
            log.debug("the leader answers %r: %s", statement.sql, error)
            return None

    def replica(self) -> ReplicaClient | None:
        """Return the hold on the copy. Without one, let the thread attach for later reads."""
        if (replica := self._replica) is not None and not replica.is_closed:
            return replica
        if self._wanted.empty():
            self._wanted.put(True)
        return None

    def close(self) -> None:
        self._closed.set()
        self._wanted.put(False)
        self._thread.join()
        self._results.close()

    def close_idle(self) -> None:
        with self._lock:
            while self._idle:
                self._idle.pop().connection.close()

    def _acquire(self, replica: ReplicaClient, database: str, definitions: Definitions) -> _Idle | None:
        key = replica, database, definitions, udf_loader.wanted()
        with self._lock:
            idle = self._find_idle(key)
            if idle is not None:
                self._idle.remove(idle)
        if idle is None:
            path = shared_state.file_of(replica.folder, database)
            with _forks.opening():
                idle = _Idle(key, CopyConnection(library.chosen(), path, definitions), str(path))
                _forks.connections.add(idle.connection)
        vouched = None
        try:
            vouched = _vouch_for(idle)
            return vouched
        finally:
            if vouched is None:
                idle.connection.close()

    def _find_idle(self, key: object) -> _Idle | None:
        for idle in self._idle:
            if idle.key == key:
                return idle
        return None

    def _release(self, idle: _Idle) -> None:
        with self._lock:
            self._idle.insert(0, idle)
            if idle.key[0].is_closed or len(self._idle) > _MAX_IDLE:
                self._idle.pop(0 if idle.key[0].is_closed else -1).connection.close()

    @background_logs.deferred()
    def _attend(self) -> None:
        """Attach when a read has missed the copy. Let go of a withdrawn copy, whose files still take their room."""
        pause = _PAUSE_SECONDS
        while not self._closed.is_set():
            try:
                is_wanted = self._wanted.get(timeout=_LOOK_SECONDS)
            except queue.Empty:
                is_wanted = False
            loop_thread.stay_in(self._pid)
            is_unused = time.monotonic() > self._used_at + _UNUSED_SECONDS
            if self._replica is not None and (is_unused or not self._replica.is_offered()):
                self._detach()
            if is_wanted and self._replica is None and not self._closed.is_set():
                self.state = self._attach()
                self._closed.wait(pause)
                loop_thread.stay_in(self._pid)
            pause = min(2 * pause, _LOOK_SECONDS) if is_wanted else _PAUSE_SECONDS
        self._detach()

    def _detach(self) -> None:
        replica = self._replica
        self._replica = None
        self.state = _STARTING
        if replica is not None:
            replica.close()
        self.close_idle()

    def _attach(self) -> LocalReads:
        client = self.client
        if _forks.has_inherited:
            _warn_once(_FORKED)  # The member's status cannot show this.
            return LocalReads(False, _FORKED, lasting=True)
        try:
            replica = ReplicaClient(self._state_dir, client.connector.dialer)
        except OSError as error:
            return self._ask_member(error)
        with contextlib.ExitStack() as failure:
            failure.callback(replica.close)
            try:
                deadline = time.monotonic() + _LEADER_LIMITS.wait_seconds
                replica.dial(client.call(lambda: client.connector.find_leader(deadline=deadline)))
                # In this order, because the replica client ends if another member has become the leader meanwhile.
                self._like_the_leader = replica if self._has_leaders_build() else None
            except (errors.DbAccessorError, OSError) as error:
                return LocalReads(False, str(error))
            failure.pop_all()
        self._replica = replica
        self._used_at = time.monotonic()
        return LocalReads(True)

    def _has_leaders_build(self) -> bool:
        session = Session(self.client, CONTROLLER, _LEADER_LIMITS, foreign_keys=False)
        theirs = session.run(statements.read(library.BUILD), ()).returned.rows[0]
        if theirs != self._build:
            _warn_once(
                f"this program's SQLite {self._build[0]} is another build than the leader's {theirs[0]}; install the"
                " same wheel of dbaccessor for both"
            )
        return theirs == self._build

    def _ask_member(self, error: OSError) -> LocalReads:
        with contextlib.suppress(OSError, msgspec.DecodeError):
            said = decoding.from_json(status_socket.ask(self._state_dir), Status).local_reads
            if said is None or not said.on:
                return said or LocalReads(False, f"the member in {self._state_dir} keeps no copy", lasting=True)
        return LocalReads(False, f"the copy in {self._state_dir} cannot be reached: {error}")


def _vouch_for(idle: _Idle) -> _Idle | None:
    """Return the connection if its files are the applier's. Only the applier tells a checkpoint from another write."""
    replica, database, *_ = idle.key
    try:
        stamp = shared_state.stamp_of(idle.path)
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        interruptions.pass_on(error)
        return None
    if stamp == idle.stamp:
        return idle
    return idle._replace(stamp=stamp) if replica.has_files(database) else None


@functools.lru_cache(256)
def _warn_once(problem: str) -> None:
    log.warning("reads go to the leader: %s", problem)


class _Forks:
    """Notices whether this process has inherited an open connection to a copy.

    A child does not inherit the locks of an open connection, but its SQLite believes so for all later ones.
    """

    def __init__(self) -> None:
        self.has_inherited = False
        self.readers: weakref.WeakSet[LocalReader] = weakref.WeakSet()
        self.connections: weakref.WeakSet[CopyConnection] = weakref.WeakSet()
        self._opening: list[None] = []
        os.register_at_fork(before=self._close_idle, after_in_child=self._look)

    @contextlib.contextmanager
    def opening(self) -> Iterator[None]:
        self._opening.append(None)
        try:
            yield
        finally:
            self._opening.pop()

    def _close_idle(self) -> None:
        for reader in list(self.readers):
            reader.close_idle()

    def _look(self) -> None:
        self.has_inherited |= bool(self._opening) or any(each.is_open for each in self.connections)
        self.readers.clear()


_forks = _Forks()
