"""Keeps SQLite connections to the replica open between queries, and checks their files before each use."""

from __future__ import annotations

import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from dbaccessor.client.local_reads import forks, shared_state
from dbaccessor.client.local_reads.queries import Definitions
from dbaccessor.client.local_reads.replica_client import ReplicaClient
from dbaccessor.client.local_reads.shared_state import Stamp
from dbaccessor.dqlite import udf_loader
from dbaccessor.support import interruptions

_MAX_IDLE: Final = 16

# A query can reuse a connection only if all of these match: the client (which identifies one offered replica), the
# database, the program's own functions, and the frameworks whose functions are loaded.
_Key = tuple[ReplicaClient, str, Definitions, tuple[str, ...]]


class PooledConnection[C: forks.Connection](NamedTuple):
    """A connection, with the information that the pool needs to reuse it.

    `verified_stamp` is the stamp that the file had when the applier last confirmed it, and None before the first time.
    """

    connection: C
    key: _Key
    replica_client: ReplicaClient
    database: str
    path: str
    verified_stamp: Stamp | None = None


class ConnectionPool[C: forks.Connection]:
    """A thread-safe pool of idle connections. If none matches, it calls `open_connection` instead of waiting."""

    def __init__(self, open_connection: Callable[[Path, Definitions], C]) -> None:
        self._open_connection = open_connection
        self._idle: list[PooledConnection[C]] = []  # The most recently used comes first.
        # The lock is reentrant, because the garbage collector may end a result, and so call `release`, at any moment.
        self._lock = threading.RLock()
        forks.WATCH.pools.add(self)

    def acquire(
        self, replica_client: ReplicaClient, database: str, definitions: Definitions
    ) -> PooledConnection[C] | None:
        """Return a connection for one query, or None if the files cannot be trusted. Raises sqlite3.Error."""
        key = (replica_client, database, definitions, udf_loader.wanted())
        with self._lock:
            pooled = self._find_idle(key)
            if pooled is not None:
                self._idle.remove(pooled)
        if pooled is None:
            pooled = self._open(key)
        verified = None
        try:
            verified = _verify_files(pooled)
            return verified
        finally:
            if verified is None:
                pooled.connection.close()

    def release(self, pooled: PooledConnection[C]) -> None:
        """Take a connection back after its query has ended."""
        with self._lock:
            if pooled.replica_client.is_closed:  # No later query can have this connection's key.
                pooled.connection.close()
                return
            self._idle.insert(0, pooled)
            if len(self._idle) > _MAX_IDLE:
                self._idle.pop().connection.close()

    def close_idle(self) -> None:
        with self._lock:
            while self._idle:
                self._idle.pop().connection.close()

    def idle_connections(self) -> list[forks.Connection]:
        return [pooled.connection for pooled in self._idle.copy()]

    def _find_idle(self, key: _Key) -> PooledConnection[C] | None:
        for pooled in self._idle:
            if pooled.key == key:
                return pooled
        return None

    def _open(self, key: _Key) -> PooledConnection[C]:
        replica_client, database, definitions, _ = key
        path = shared_state.file_of(replica_client.folder, database)
        with forks.WATCH.opening_connection():
            connection = self._open_connection(path, definitions)
            forks.WATCH.connections.add(connection)
        return PooledConnection(
            connection=connection, key=key, replica_client=replica_client, database=database, path=str(path)
        )


def _verify_files[C: forks.Connection](pooled: PooledConnection[C]) -> PooledConnection[C] | None:
    """Return the connection with its current stamp, or None if another program may have changed its files.

    A checkpoint changes the stamp too, so this asks the applier whether it made the change itself.
    """
    try:
        stamp = shared_state.stamp_of(pooled.path)
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        interruptions.reraise_if_from_signal(error)
        return None
    if stamp == pooled.verified_stamp:
        return pooled
    if not pooled.replica_client.has_intact_files(pooled.database):
        return None
    return pooled._replace(verified_stamp=stamp)
