"""Keeps a redirected path consistent with its database, and warns about writes that go to the local file."""

from __future__ import annotations

import contextlib
import logging
import math
import mmap
import os
from collections.abc import Callable, Iterator
from pathlib import Path

from dbaccessor.dbapi import exceptions
from dbaccessor.sql import statements, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Statement
from dbaccessor.sqlite3 import marker

log = logging.getLogger(__name__)

_IS_TABLE = "SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE"


class RedirectedPath:
    """One process's view of a redirected path, from `begin` until `end`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._is_active = False
        self._was_empty = marker.size(path) == 0 and not marker.is_blocked(path)
        self._has_existed = False
        self._has_warned_of_marker = False
        # Whether the program saw no file even though the database has tables, and has not changed any row since.
        self._is_misled = False
        self._stamp = _stamp(path)
        self._has_own_file = marker.is_local_database(path)
        self._hold: marker.Hold | None = None
        self._pid = os.getpid()
        # Forked children share this byte, because in a server it may be only the workers that connect.
        self._was_opened: mmap.mmap | None = None

    def begin(self, has_tables: Callable[[], bool | None], member_since: float | None) -> None:
        """Make the file exist if the database has tables. `has_tables` returns None if the cluster does not respond.

        `member_since` is when this machine's member was created: infinity for a new member, or None if there is none.
        """
        self._is_active = True
        self._was_opened = mmap.mmap(-1, 1)
        path = self._path
        with self._updating_marker():
            if marker.has_other_content(path):
                marker.unblock(path)
                if member_since is not None and marker.is_local_database(path) and path.stat().st_mtime > member_since:
                    self._warn_of_write()
            elif self._was_empty:
                marker.place(path)
            elif marker.is_marker(path):
                # The user may have deleted the member's directory in order to start over, or its volume may be missing.
                if member_since == math.inf and has_tables() is False:
                    self._warn_of_empty_start()
                    marker.block(path)
            elif has_tables():
                marker.place(path)
            elif not marker.is_marker(path):  # Another process may have connected meanwhile.
                marker.block(path)
        self._has_existed = self._was_empty or bool(marker.size(path))

    def note_opening(self) -> None:
        if self._was_opened is not None:
            self._was_opened[0] = True

    def warn_if_never_opened(self) -> None:
        if self._was_opened is not None and not self._was_opened[0] and self._pid == os.getpid():
            log.warning(
                "%s was redirected but never opened by this process: if the process used a database, its writes went"
                " to a local file, so pass that file's path to redirect",
                self._path,
            )

    def note_connection(self, has_tables: Callable[[], bool], *, creates: bool) -> bool:
        """Place the marker, as sqlite3 would create the file. Return False if the database does not exist."""
        self.check_file()
        if not self._is_active:
            return True
        if not self._has_existed:  # Even if another process has created the file, the program may have looked earlier.
            self._is_misled = has_tables()
            if not (creates or self._is_misled or marker.size(self._path) is not None):
                return False
        self._replace_missing_file()
        with self._updating_marker():
            marker.place(self._path)
        self._has_existed |= marker.size(self._path) is not None
        return True

    def check_write(self, statement: Statement, query: Callable[..., Rows]) -> None:
        """Raise OperationalError if a first-time setup would drop the rows of another machine or of an earlier run."""
        self.check_file()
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
        """Warn if a local database at the path has changed since the last call."""
        if self._is_active and (stamp := _stamp(self._path)) != self._stamp:
            self._stamp = stamp
            if marker.is_local_database(self._path):
                self._warn_of_write()

    def end(self) -> None:
        if self._is_active:
            self.check_file()
            self.warn_if_never_opened()
            self._is_active = False
            if self._hold is not None:
                self._hold.release()
            try:
                marker.remove(self._path, keeps_empty_file=self._was_empty)
            except OSError as error:
                log.warning("cannot remove the marker %s: %s; delete it to use a local file", self._path, error)

    def _replace_missing_file(self) -> None:
        """Place the marker if the user has moved the old database away, or has deleted the marker."""
        if not (self._is_active and self._has_existed) or marker.size(self._path) is not None:
            return
        if not self._has_own_file:
            log.warning("%s was deleted, but its database on the cluster still has its tables: drop them", self._path)
        self._has_own_file = False
        with self._updating_marker():
            marker.place(self._path)
        self._has_existed = marker.size(self._path) is not None

    def _warn_of_empty_start(self) -> None:
        log.warning(
            "%s marks a database on a cluster, but the member's directory is new, so the program is starting with an"
            " empty database: if this is not intended, stop the program and check `directory` and its volume",
            self._path,
        )

    def _warn_of_write(self) -> None:
        log.warning(
            "%s is redirected, but the local file has received writes that are not on the cluster: call"
            " dbaccessor.sqlite3.redirect in every process, and move the file away so that other processes fail",
            self._path,
        )

    @contextlib.contextmanager
    def _updating_marker(self) -> Iterator[None]:
        """Lock whatever guards the path once the block has changed it.

        Errors are tolerated, because SQLite cannot create a database in a read-only directory either.
        """
        try:
            yield
            if marker.is_guarded(self._path):
                self._hold = marker.Hold(self._path)
        except OSError as error:
            if marker.size(self._path) is None and not self._has_warned_of_marker:
                self._has_warned_of_marker = True
                log.warning(
                    "%s cannot be created (%s), so the program cannot tell that its database exists: create an empty"
                    " file there once the database has its tables",
                    self._path,
                    error.strerror,
                )


def _stamp(path: Path) -> list[tuple[int, int]]:
    """Return a value that changes with each write to a database. A reader may create an empty write-ahead log."""
    stamps = []
    for name in (path, f"{path}-wal"):
        with contextlib.suppress(OSError):
            status = os.stat(name)  # noqa: PTH116
            stamps += [(status.st_size, status.st_mtime_ns)] if status.st_size else []
    return stamps
