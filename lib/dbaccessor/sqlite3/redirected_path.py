"""Keeps a redirected path consistent with its database, and rejects writes while the two disagree."""

from __future__ import annotations

import contextlib
import logging
import shlex
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from dbaccessor import errors
from dbaccessor.client.sync.client import Client
from dbaccessor.dbapi import exceptions
from dbaccessor.sql import internal_tables, statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Statement
from dbaccessor.sqlite3 import cluster_check, marker
from dbaccessor.standalone import DEFAULT_DATABASE, paths
from dbaccessor.standalone.settings import DEFAULT_CLUSTER, Settings

log = logging.getLogger(__name__)

_IS_TABLE = "SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE"
_ANY_TABLE = f"SELECT 1 FROM sqlite_schema WHERE name NOT IN ({internal_tables.NAMES}) LIMIT 1"
# How long a client's first connection waits to learn the cluster's id. During an outage, its first write checks it.
_ORIGIN_SECONDS = 2.0
# How long to wait to learn whether a database has tables. A new cluster may take longer to find its members.
PROBE_SECONDS = 5.0

type Query = Callable[..., Rows]


class RedirectedPath:
    """One process's view of a redirected path, from `begin` until `end`."""

    def __init__(self, path: Path, cluster: Settings, database: str, wait_seconds: float) -> None:
        """Raise OperationalError if the path has a local database, or the marker of another cluster."""
        self._path = path
        self._cluster = cluster
        self._database = database
        self._wait_seconds = wait_seconds
        self._is_active = False
        self._was_empty = marker.size(path) == 0 and not marker.is_blocked(path)
        self._has_existed = False
        self._has_seen_marker = False
        self._has_warned_of_marker = False
        self._has_tables: Callable[[float], bool | None] = lambda _: None
        # Whether the program saw no file even though the database has tables, and has not changed any row since.
        self._is_misled = False
        self._stamp = _stamp(path)
        # The client that is known to use the marker's cluster. A client never changes its cluster.
        self._checked_client: Client | None = None
        self._origin = marker.UNUSED
        self._refuse_local_database()
        cluster_check.before_start(path, cluster)

    def begin(self, has_tables: Callable[[float], bool | None], deadline: float) -> None:
        """Make the file exist if the database has tables.

        `has_tables` takes a deadline on the monotonic clock, and returns None if the cluster has not responded by then.
        """
        self._is_active = True
        self._has_tables = has_tables
        path = self._path
        with self._updating_marker():
            if self._was_empty or marker.size(path):
                marker.place(path)
            elif has_tables(deadline):
                marker.place(path, origin=None)
            elif not marker.is_marker(path):  # Another process may have connected meanwhile.
                marker.block(path)
        self._has_existed = self._was_empty or bool(marker.size(path))

    def may_have_tables(self) -> bool:
        """Ask the cluster through a new connection, and return False only if the database is known to be empty."""
        return self._has_tables(time.monotonic() + PROBE_SECONDS) is not False

    def note_connection(self, client: Client, query: Query, *, creates: bool) -> bool:
        """Place the marker, as sqlite3 would create the file. Return False if the database does not exist.

        Raises OperationalError if the client uses a different cluster than the marker's, or the marker was deleted.
        """
        if not self._is_active:
            return True
        if not self._has_existed:  # Even if another process has created the file, the program may have looked earlier.
            self._is_misled = _may_have_tables(query)
            if not (creates or self._is_misled or marker.size(self._path) is not None):
                return False
        self._replace_missing_file()
        with self._updating_marker():
            marker.place(self._path, self._origin)
        self._has_existed |= marker.size(self._path) is not None
        with contextlib.suppress(errors.NotReady):
            self._check_cluster(client, query, min(_ORIGIN_SECONDS, self._wait_seconds))
        return True

    def check_write(self, statement: Statement, client: Client, query: Query) -> None:
        """Raise OperationalError if the path's database is elsewhere, or if a first-time setup would drop its rows."""
        self.check_file()
        self._check_cluster(client, query, self._wait_seconds)
        self._replace_missing_file()
        self._is_misled &= not statement.counts_rows
        table = statements.dropped_table(statement.sql) if self._is_misled else None
        if table and query(_IS_TABLE, table) and query(f"SELECT 1 FROM main.{tokens.quoted(table)} LIMIT 1"):
            remedy = (
                "restart the program"
                if marker.size(self._path)
                else ("create an empty file there and restart the program")
            )
            raise exceptions.OperationalError(
                f"table {table} has rows on the cluster and was not dropped: {self._path} was missing, so the program"
                f" may have assumed that its database is new; {remedy}"
            )

    def check_file(self) -> None:
        """Raise OperationalError if a local database has replaced the marker."""
        if self._is_active and (stamp := _stamp(self._path)) != self._stamp:
            self._refuse_local_database()
            self._stamp = stamp

    def end(self) -> None:
        """Stop checking the path. The marker stays, because other processes must still not create a database there."""
        self._is_active = False

    def _refuse_local_database(self) -> None:
        """Raise OperationalError for a real file, because a process without the redirection would write to it."""
        if not marker.is_local_database(self._path):
            return
        cluster = self._cluster
        how = "as docs/how-to/sqlite3.md describes"
        if cluster.directory and cluster.address and not paths.has_member(cluster.directory):
            command = ["dbaccessor", "import", str(cluster.directory), str(self._path), "--member", cluster.local_id]
            command += ["--database", self._database] if self._database != DEFAULT_DATABASE else []
            command += ["--cluster", cluster.cluster_name] if cluster.cluster_name != DEFAULT_CLUSTER else []
            how = f"(for a new cluster, run `{shlex.join(command)}`, unless you have done so on another machine)"
        raise exceptions.OperationalError(
            f"{self._path} is a local database, which other processes would keep using instead of the cluster. If the"
            f" cluster lacks its data, import it {how}. Then move the file away, to"
            f" {cluster_check.imported_path(self._path)}"
        )

    def _check_cluster(self, client: Client, query: Query, wait_seconds: float) -> None:
        """Compare the client's cluster with the marker's, and record it there. Raises OperationalError and NotReady."""
        if not self._is_active or client is self._checked_client:
            return
        directory = self._cluster.directory
        origin = cluster_check.find_origin(client, directory, wait_seconds)
        cluster_check.after_connecting(self._path, origin, directory, lambda: bool(query(_ANY_TABLE)))
        with contextlib.suppress(OSError):  # The marker may belong to another user, whose processes then update it.
            marker.record_origin(self._path, origin)
        self._origin, self._checked_client = origin, client

    def _replace_missing_file(self) -> None:
        """Place the marker again if it was deleted or emptied. Raises OperationalError if that would hide tables."""
        if not (self._is_active and self._has_seen_marker) or marker.size(self._path):
            return
        if self.may_have_tables():
            with contextlib.suppress(OSError):
                if not marker.size(self._path):  # Another process may have started meanwhile.
                    marker.block(self._path)
            raise exceptions.OperationalError(
                f"{self._path} was deleted or emptied, but it was only a marker, and the database on the cluster keeps"
                f" its tables. {marker.HOW_TO_EMPTY}. To continue with the data, restart the program"
            )
        with self._updating_marker():
            marker.place(self._path, self._origin)

    @contextlib.contextmanager
    def _updating_marker(self) -> Iterator[None]:
        """Tolerate the block's errors, because SQLite cannot create a database in a read-only directory either."""
        try:
            yield
        except OSError as error:
            if marker.size(self._path) is None and not self._has_warned_of_marker:
                self._has_warned_of_marker = True
                log.warning(
                    "%s cannot be created (%s), so the program cannot tell that its database exists: create an empty"
                    " file there once the database has its tables",
                    self._path,
                    error.strerror,
                )
        self._has_seen_marker |= bool(marker.size(self._path))


def _may_have_tables(query: Query) -> bool:
    try:
        return bool(query(_ANY_TABLE))
    except (errors.DbAccessorError, exceptions.Error):  # A client connects even while the cluster is down.
        return True


def _stamp(path: Path) -> tuple[int, int, int] | None:
    """Return a value that changes when the file is written or replaced."""
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns
