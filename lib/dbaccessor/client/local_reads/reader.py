"""Decides for each query whether the replica may answer it, and runs it there if so.

All connections of a process to one cluster share one `LocalReader`. It never waits for the replica to become available.
Instead, it returns None, and the caller sends the query to the leader.
"""

from __future__ import annotations

import functools
import logging
import sqlite3
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.local_reads import forks, freshness, library, sqlite_errors
from dbaccessor.client.local_reads.attachment import Attachment, warn_once
from dbaccessor.client.local_reads.connection_pool import ConnectionPool
from dbaccessor.client.local_reads.queries import Definitions, LocalQuery, OpenResults
from dbaccessor.client.local_reads.replica_client import ReplicaClient
from dbaccessor.client.local_reads.replica_connection import OtherIncarnation, ReplicaConnection
from dbaccessor.client.sync.client import Client
from dbaccessor.dqlite.protocol.slow_log import Stopwatch
from dbaccessor.sql.rows import Rows
from dbaccessor.status import LocalReads
from dbaccessor.support import interruptions

log = logging.getLogger("dbaccessor.localreads.reader")  # The manual documents the parent logger.

LOCAL_VERBS: Final = ("SELECT", "VALUES")
# These result codes mean that something is wrong with the replica's files, and not with the query.
_FILE_ERRORS: Final = (
    sqlite3.SQLITE_BUSY,
    sqlite3.SQLITE_READONLY,
    sqlite3.SQLITE_IOERR,
    sqlite3.SQLITE_CORRUPT,
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_PROTOCOL,
)
# A query that fails with one of these is not retried on the leader, where it would also exhaust memory or disk space.
_RESOURCE_ERRORS: Final = (sqlite3.SQLITE_TOOBIG, sqlite3.SQLITE_FULL)
_PRIMARY_CODE_MASK: Final = 0xFF  # An extended result code has its primary code in the lowest byte.
# If the existence of a database is not confirmed in this time, the query goes to the leader.
_EXISTENCE_SECONDS: Final = 3.0
# A query may have to notice another incarnation, and then confirm it, before it can run.
_MAX_ATTEMPTS: Final = 3


class LocalReader:
    """Runs the queries of one process on the replica of the member in `state_dir`. Thread-safe.

    `client` is the process's client of the same cluster.
    """

    def __init__(self, state_dir: Path, client: Client) -> None:
        self.client = client
        self._pools: list[forks.Pool] = []
        self._pool = self.add_pool(ReplicaConnection)
        self._open_results = OpenResults()
        # For each database, the replica and the incarnation for which its existence was last confirmed.
        self._confirmed: dict[str, tuple[ReplicaClient, str]] = {}
        self._attachment = Attachment(state_dir, client, on_detach=self.close_idle)

    @property
    def state(self) -> LocalReads:
        """Whether this process reads locally, or why it does not. Each attempt to attach yields a new object."""
        return self._attachment.state

    def is_attached(self) -> bool:
        """Return whether this process is attached to the replica. If it is not, it attaches in the background."""
        return self._attachment.replica_client() is not None

    def has_quorum(self) -> bool:
        """Return whether a majority confirms the leader now, as for a local read. False if that is unknown."""
        replica_client = self.use_replica()
        return replica_client is not None and replica_client.is_fresh(freshness.now())

    def use_replica(self) -> ReplicaClient | None:
        """Return the client of the replica, and keep the process attached. Without one, attach in the background."""
        self._attachment.used_at = time.monotonic()
        return self._attachment.replica_client()

    def add_pool[C: forks.Connection](self, open_connection: Callable[[Path, Definitions], C]) -> ConnectionPool[C]:
        """Return a new pool, whose idle connections close when this process detaches."""
        pool = ConnectionPool(open_connection)
        self._pools.append(pool)
        return pool

    def wait_for_first_attempt(self, seconds: float) -> None:
        """In a new process, wait until it has attached to the replica, or has found that it cannot."""
        self._attachment.wait_for_first_attempt(seconds)

    def read(self, database: str, query: LocalQuery, moment: float) -> Rows | None:
        """Return a result that includes every commit before `moment`, or None if the replica cannot answer the query.

        Raises NoDatabase, NotReady if the query times out or is cancelled, and Refused if a value is too big or the
        disk is full. Any other error of the query yields None, so that the leader reports it. But a query with
        definitions cannot go to the leader, so its errors are raised.
        """
        attachment = self._attachment
        replica_client = attachment.replica_client()
        if replica_client is None or query.statement.verb not in LOCAL_VERBS or database == CONTROLLER:
            return None
        # The leader can run a query without definitions too, so the replica must give exactly the same result.
        if not query.definitions and replica_client is not attachment.client_with_same_build:
            return None
        attachment.used_at = time.monotonic()
        if not replica_client.is_fresh(moment):
            return None
        stopwatch = Stopwatch(database, query.statement.sql)
        try:
            rows = self._run(replica_client, database, query)
        except sqlite3.Error as error:
            interruptions.reraise_if_from_signal(error)
            _raise_if_final(error, database, query)
            log.debug("sending %r to the leader: %s", query.statement.sql, error)
            return None
        finally:
            stopwatch.check()
        if rows is not None:
            self._open_results.add(rows)
        return rows

    def _run(self, replica_client: ReplicaClient, database: str, query: LocalQuery) -> Rows | None:
        """Run the query on content whose existence is confirmed, or return None. Raises NoDatabase, sqlite3.Error."""
        for _ in range(_MAX_ATTEMPTS):
            pooled = self._pool.acquire(replica_client, database, query.definitions)
            if pooled is None:
                return None
            content = (replica_client, pooled.connection.incarnation)
            if self._confirmed.get(database) == content:
                try:
                    return pooled.connection.run(query, release=functools.partial(self._pool.release, pooled))
                except OtherIncarnation:
                    continue
            self._pool.release(pooled)
            # An import may have finished just before the confirmation, so the replica must then catch up again.
            if not (self._confirm_existence(database, query) and replica_client.is_fresh(freshness.now())):
                return None
            self._confirmed[database] = content
        return None

    def _confirm_existence(self, database: str, query: LocalQuery) -> bool:
        """Make the check that precedes each connection to the leader. Return False if it times out. Raises NoDatabase.

        The replica also has files for unfinished imports and deleted databases, so a file proves nothing.
        """
        deadline = time.monotonic() + min(query.timeout_seconds, _EXISTENCE_SECONDS)
        try:
            self.client.call(lambda: self.client.require_database(database, deadline))
        except errors.LATER:
            return False
        return True

    def close_idle(self) -> None:
        """Close the SQLite connections that run no query."""
        for pool in self._pools:
            pool.close_idle()

    def close(self) -> None:
        """Detach from the replica, and end the queries that still have unfetched rows."""
        self._attachment.close()
        self._open_results.close()


def _raise_if_final(error: sqlite3.Error, database: str, query: LocalQuery) -> None:
    """Raise the program's error for a failed query, unless the leader or a later attempt may still answer it."""
    if sqlite_errors.is_unreadable_schema(error):
        problem = f"this program's SQLite {library.build()[0]} cannot read the schema of {database}: {error}"
        if query.definitions:
            raise errors.Refused(f"the query needs a local read, but {problem}") from error
        warn_once(problem)
    code = getattr(error, "sqlite_errorcode", 0) & _PRIMARY_CODE_MASK
    if code in _RESOURCE_ERRORS or (query.definitions and code not in _FILE_ERRORS):
        raise sqlite_errors.to_client_error(error) from error
