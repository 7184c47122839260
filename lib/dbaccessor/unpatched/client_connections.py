"""Tracks the SQLite connections of a node's clients, so that the member's thread can inspect and abort their reads.

libdqlite does not report which client is running a statement or blocking a checkpoint. `sqlite_hooks` therefore
registers each connection that has a token (`workarounds.interrupts`). SQLite holds a connection's mutex while a
statement runs, so this module never blocks on that mutex.

To distinguish one long read from many short ones, `long_reads` intercepts the connection's next read lock. A connection
that is still reading and has not taken a new lock is in the same read. This costs nothing while the log is short.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_client_connections.py
Remove when: the library limits the length of a value, and `wal_watch` and `blocked_loop` are gone
"""

from __future__ import annotations

import contextlib
import ctypes
import threading
import time
from collections.abc import Callable, Iterator
from ctypes import CFUNCTYPE, POINTER, PYFUNCTYPE, byref, c_char_p, c_int, c_int64, c_void_p
from dataclasses import dataclass
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.node_guards import Read
from dbaccessor.dqlite.workarounds import reader_gate, size_limits

_LIMIT_LENGTH: Final = 0
_FCNTL_FILE_POINTER: Final = 7
_FCNTL_VFS_POINTER: Final = 27
_FCNTL_JOURNAL_POINTER: Final = 28
_FIRST_READ_LOCK: Final = 3
_TAKE_SHARED: Final = 2 | 4  # SQLITE_SHM_LOCK and SQLITE_SHM_SHARED.
_FRAME_BYTES: Final = size_limits.PAGE_BYTES + 24
_SHM_LOCK: Final = (c_int, c_void_p, c_int, c_int, c_int)
_FILE_SIZE: Final = CFUNCTYPE(c_int, c_void_p, c_void_p)
_ON_ROW: Final = CFUNCTYPE(c_int, c_void_p, c_int, POINTER(c_char_p), c_void_p)


class _Methods(ctypes.Structure):
    """Version 2 of sqlite3_io_methods."""

    _fields_ = (
        ("version", c_int),
        ("before", c_void_p * 5),
        ("file_size", c_void_p),
        ("between", c_void_p * 7),
        ("shm_lock", c_void_p),
        ("after", c_void_p * 2),
    )


@dataclass
class _Connection:
    """`db`, `mutex`, `file` and `log` are addresses in SQLite. `loop_clock` counts the CPU time of the node's loop."""

    token: int
    writes: bool
    db: int
    mutex: int
    file: int
    log: int
    loop_clock: int
    limit_bytes: int
    polls: int = 0


class ClientConnections:
    """The open connections of all nodes in this process.

    `note_opening`, `add`, `remove`, `is_ended` and `admit_reader` run on the node's threads, and the others on the
    member's loop.
    """

    def __init__(self) -> None:
        # The number of connections that the nodes have opened, and the CPU clock of the loop that opened the latest
        # one.
        self.openings = 0
        self.loop_clock: int | None = None
        self._loop_clocks: dict[int, int] = {}  # By the address of the node's VFS.
        self._open: dict[int, _Connection] = {}
        self._admissions = reader_gate.Admissions(self._reading_clients)
        self._ended_files: set[int] = set()
        # Our copies of the file method tables, keyed by the original's address, and the reverse mapping.
        self._copies: dict[int, _Methods] = {}
        self._originals: dict[int, int] = {}
        # Keeps SQLite from freeing a connection while the member's thread uses it.
        self._lock = threading.Lock()

    def load(self, library: ctypes.PyDLL, declare: Callable[..., Any]) -> None:
        """Look up SQLite's functions. Only `exec` releases the GIL, because it may wait for a checkpoint."""
        self._exec = CFUNCTYPE(c_int, c_void_p, c_char_p, c_void_p, c_void_p, c_void_p)(("sqlite3_exec", library))
        self._file_control = declare("file_control", c_int, c_char_p, c_int, c_void_p)
        self._file_name = declare("db_filename", c_char_p, c_char_p)
        self._limit = declare("limit", c_int, c_int, c_int)
        self._mutex_of = declare("db_mutex", c_void_p)
        self._try_mutex = declare("mutex_try", c_int)
        self._leave_mutex = declare("mutex_leave", None)
        self._transaction_state = declare("txn_state", c_int, c_char_p)
        self._next_statement = declare("next_stmt", c_void_p, c_void_p)
        self._is_unfinished = declare("stmt_busy", c_int)
        self._interrupt = declare("interrupt", None)
        self._on_lock = CFUNCTYPE(*_SHM_LOCK)(self._lock_index)

    def note_opening(self, db: int) -> None:
        """Call this for every new connection. libdqlite opens all of them on the thread of its loop."""
        self.openings += 1
        self.loop_clock = time.pthread_getcpuclockid(threading.get_ident())
        self._loop_clocks[self._pointer(db, _FCNTL_VFS_POINTER)] = self.loop_clock

    def add(self, db: int, token: int, *, writes: bool) -> None:
        """Register a client connection, and limit the length of its values.

        The node's own connections are not limited, because they must be able to read any stored value.
        """
        limit_bytes = size_limits.for_value(self._database_bytes(db))
        self._limit(db, _LIMIT_LENGTH, limit_bytes)
        if mutex := self._mutex_of(db):
            file = self._pointer(db, _FCNTL_FILE_POINTER)
            log = self._pointer(db, _FCNTL_JOURNAL_POINTER)
            loop_clock = self._loop_clocks[self._pointer(db, _FCNTL_VFS_POINTER)]
            with self._lock:
                self._open[db] = _Connection(token, writes, db, mutex, file, log, loop_clock, limit_bytes)

    def remove(self, db: int) -> None:
        """Call this before SQLite frees the connection."""
        with self._lock:
            if connection := self._open.pop(db, None):
                self._ended_files.discard(connection.file)

    def admit_reader(self, db: int) -> reader_gate.Verdict:
        """Decide whether this connection may begin a read transaction now."""
        if (connection := self._open.get(db)) is None:
            return reader_gate.Verdict.ENTER
        database = connection.loop_clock, self._file_name(db, b"main")
        return self._admissions.admit(connection.token, database, _file_bytes(connection.log) // _FRAME_BYTES)

    def _reading_clients(self) -> dict[int, bool]:
        with self._lock:
            return {connection.token: self._is_reading(connection) for connection in self._open.values()}

    def is_ended(self, db: int) -> bool:
        return db in self._open and self._open[db].file in self._ended_files

    def raise_limits(self) -> None:
        """Apply an increased limit to open connections, so that they can read what newer connections store."""
        limit_bytes = size_limits.for_value(0)
        with self._lock:
            for connection in self._open.values():
                if connection.limit_bytes < limit_bytes:
                    with self._try_lock(connection) as is_held:
                        if is_held:
                            self._limit(connection.db, _LIMIT_LENGTH, limit_bytes)
                            connection.limit_bytes = limit_bytes

    def running(self) -> dict[int, list[int]]:
        """Return the tokens of the connections that are running a statement, keyed by their node loop's CPU clock."""
        tokens_by_clock: dict[int, list[int]] = {}
        with self._lock:
            for connection in self._open.values():
                with self._try_lock(connection) as is_held:
                    if not is_held:
                        tokens_by_clock.setdefault(connection.loop_clock, []).append(connection.token)
        return tokens_by_clock

    def long_reads(self, min_frames: int) -> list[Read]:
        """Return the reads still running since the previous call, on databases whose log has at least `min_frames`."""
        reads = []
        with self._lock:
            for connection in self._open.values():
                frames = 0 if connection.writes else _file_bytes(connection.log) // _FRAME_BYTES
                if frames < min_frames or not self._is_reading(connection):
                    connection.polls = 0
                elif self._is_intercepted(connection):
                    connection.polls += 1
                    reads.append(Read(connection.token, connection.polls, frames))
                else:
                    connection.polls = 0
                    self._intercept(connection)
        return reads

    def end_read(self, token: int) -> None:
        """Abort a read that `long_reads` returned, unless it has finished.

        Later reads on its connection fail with READER_ENDED.
        """
        with self._lock:
            for connection in self._open.values():
                if connection.token == token and self._is_reading(connection) and self._is_intercepted(connection):
                    self._ended_files.add(connection.file)
                    with self._try_lock(connection) as is_held:
                        if not self._is_intercepted(connection):  # A new read has begun since the check above.
                            self._ended_files.discard(connection.file)
                        elif is_held and not self._has_unfinished_statement(connection.db):
                            self._exec(connection.db, b"ROLLBACK", None, None, None)
                        else:
                            self._interrupt(connection.db)

    @contextlib.contextmanager
    def _try_lock(self, connection: _Connection) -> Iterator[bool]:
        """Hold the connection's mutex if it is free, and yield whether it was."""
        is_held = not self._try_mutex(connection.mutex)
        try:
            yield is_held
        finally:
            if is_held:
                self._leave_mutex(connection.mutex)

    def _is_reading(self, connection: _Connection) -> bool:
        with self._try_lock(connection) as is_held:
            return not is_held or self._transaction_state(connection.db, b"main") > 0

    def _has_unfinished_statement(self, db: int) -> bool:
        statement = None
        while statement := self._next_statement(db, statement):
            if self._is_unfinished(statement):
                return True
        return False

    def _is_intercepted(self, connection: _Connection) -> bool:
        return _methods_of(connection.file) in self._originals

    def _intercept(self, connection: _Connection) -> None:
        original = _methods_of(connection.file)
        if original not in self._copies:
            copy = _Methods.from_buffer_copy(_Methods.from_address(original))
            self._original_lock = PYFUNCTYPE(*_SHM_LOCK)(copy.shm_lock)
            copy.shm_lock = ctypes.cast(self._on_lock, c_void_p)
            self._copies[original] = copy
            self._originals[ctypes.addressof(copy)] = original
        c_void_p.from_address(connection.file).value = ctypes.addressof(self._copies[original])

    def _lock_index(self, file: int, offset: int, count: int, flags: int) -> int:
        # libdqlite tries the checkpoint lock before each statement, and aborts the process if that fails unexpectedly.
        if offset >= _FIRST_READ_LOCK and flags == _TAKE_SHARED:
            if file in self._ended_files:
                return errors.READER_ENDED  # Otherwise a rolled-back transaction would continue with newer data.
            methods = _methods_of(file)
            c_void_p.from_address(file).value = self._originals.get(methods, methods)
        return int(self._original_lock(file, offset, count, flags))

    def _database_bytes(self, db: int) -> int:
        """Return the database size including new pages in the log, or the maximum size if SQLite fails."""
        size_bytes = size_limits.MAX_DATABASE_BYTES

        def on_row(_context: int, _count: int, values: Any, _names: int) -> int:
            nonlocal size_bytes
            size_bytes = int(values[0]) * size_limits.PAGE_BYTES
            return 0

        self._exec(db, b"PRAGMA page_count", _ON_ROW(on_row), None, None)
        return size_bytes

    def _pointer(self, db: int, operation: int) -> int:
        address = c_void_p()
        self._file_control(db, b"main", operation, byref(address))
        return address.value or 0


def _methods_of(file: int) -> int:
    return c_void_p.from_address(file).value or 0


def _file_bytes(file: int) -> int:
    size = c_int64()
    if file and (methods := _methods_of(file)):
        _FILE_SIZE(_Methods.from_address(methods).file_size)(file, byref(size))
    return size.value


CONNECTIONS: Final = ClientConnections()
