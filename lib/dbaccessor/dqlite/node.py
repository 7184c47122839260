"""Runs one Dqlite node in this process, and changes a node's data directory while the node is stopped.

All calls here block. Only `Node.pace_snapshots`, `Node.commit_index` and `Node.log_indexes` are thread-safe.

The library calls our connect function from its own threads, at any time between start and stop, to reach other members.
Its built-in role management is disabled, because `dbaccessor.dqlite.roles` assigns the roles.
`dbaccessor.dqlite.workarounds` deals with the library's pitfalls.
"""

from __future__ import annotations

import contextlib
import logging
import secrets
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from dbaccessor import errors, timing
from dbaccessor.dqlite import kernel_aio, native
from dbaccessor.dqlite.raft import disk_log, file_format, snapshot_pace
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.dqlite.workarounds import node_handle, size_limits

log = logging.getLogger(__name__)

# With one of these ids, the library bootstraps a cluster whenever the node's directory is empty.
FOUNDING_IDS: Final = frozenset({1, 0x2DC171858C3155BE})

_BUSY_TIMEOUT_MS: Final = 1000
# These causes of a failed start say nothing about the data.
_SHORTAGES: Final = ("out of memory", "too many open files")
_NO_THREAD: Final = "cannot create a thread"


def new_id() -> int:
    """Return a random Dqlite id, never one that bootstraps a cluster."""
    while (candidate := secrets.randbelow(node_handle.MAX_ID) + 1) in FOUNDING_IDS:
        pass
    return candidate


class WriteFailed(errors.NotReady):
    """The node failed to start because a write to its directory failed. Its data is not the cause."""


class Node:
    """One node, which can be started and stopped repeatedly. The C object only exists while the node is running."""

    def __init__(
        self,
        dqlite_id: int,
        name: str,
        directory: Path,
        *,
        bind_address: str,
        connect: Callable[[str], int],
        latency_ms: int = timing.LATENCY_DEFAULT_MS,
    ) -> None:
        """Store the node's settings, without starting it.

        `name` is the raft address that the other members dial. `bind_address` is "@name" (an abstract socket) or
        "IP:port". After a failed start, the library may keep this address in use until the process ends. `connect` gets
        a raft name, and returns a connected, blocking file descriptor, which then belongs to the library. It may raise.
        """
        self.dqlite_id = dqlite_id
        self.name = name
        self.directory = directory
        self.bind_address = bind_address
        self._connect = connect
        self._latency_ms = latency_ms
        self._library = native.load()
        self._handle: Any = None
        self._callback: Any = None
        self._spread = secrets.SystemRandom().random()
        # Other threads hold this lock while they use the handle, and `stop` clears the handle under it.
        self._settings_lock = threading.Lock()

    @property
    def running(self) -> bool:
        return self._handle is not None

    def start(self) -> None:
        """Start the node. When this returns, the node accepts connections.

        Raises NotReady if another process uses the directory or the address, or for lack of disk space, memory or
        files. Raises Refused if the library cannot start on the data in the directory. Raises RuntimeError if a new
        process is needed.
        """
        if self._handle is not None:
            raise errors.Refused(f"node {self.name} is already running")
        if problem := kernel_aio.problem():
            raise errors.NotReady(problem)
        # Check the files first, because a start that fails inside the library leaks its listening socket.
        _check_files(self.directory, f"starting {self.name}", self.dqlite_id)
        library = self._library
        c = self._library.c
        handle = node_handle.create(library, self.dqlite_id, self.name, self.directory)
        try:
            # The files are stable at this point: no other node holds the lock, and this one has not started.
            self.stored_term = disk_log.stored_term(self.directory)
            code = c.dqlite_node_set_bind_address(handle, self.bind_address.encode())
            node_handle.check(library, handle, f"binding {self.name} to {self.bind_address}", code, passes=True)
            library.guards.attach(handle)
            for operation, code in self._configure(handle):
                node_handle.check(library, handle, f"{operation} for {self.name}", code)
            code = c.dqlite_node_start(handle)
            if code != 0 and (failure := _disk_failure(library, handle)):
                raise WriteFailed(failure)
            message = node_handle.message(library, handle) if code != 0 else ""
            if message == _NO_THREAD:  # Each retry would leak descriptors.
                raise RuntimeError(f"starting {self.name} failed: {message}")
            is_shortage = any(cause in message for cause in _SHORTAGES)
            node_handle.check(library, handle, f"starting {self.name}", code, passes=is_shortage)
        except BaseException:
            c.dqlite_node_destroy(handle)
            self._callback = None
            raise
        self._handle = handle
        self.pace_snapshots()

    def pace_snapshots(self) -> None:
        """Reschedule the next snapshot based on the node's files. Call this whenever the directory listing changes."""
        with contextlib.suppress(OSError):  # The node has just deleted a file, so another call follows.
            pace = snapshot_pace.choose(snapshot_pace.measure(self.directory), self._spread)
            with self._settings_lock:
                if self._handle is not None:
                    self._library.c.dbaccessor_pace_snapshots(self._handle, pace.threshold, pace.trailing)

    def is_taking_snapshot(self) -> bool:
        with self._settings_lock:
            return self._handle is not None and bool(self._library.c.dbaccessor_is_taking_snapshot(self._handle))

    def set_split_bytes(self, split_bytes: int) -> None:
        """Replicate each transaction of more than this size in parts."""
        with self._settings_lock:
            if self._handle is not None:
                self._library.c.dbaccessor_set_split_pages(self._handle, split_bytes // size_limits.PAGE_BYTES)

    def has_read_parts(self) -> bool:
        """Return whether the node has applied a part of a transaction since it started."""
        with self._settings_lock:
            return self._handle is not None and bool(self._library.c.dbaccessor_has_read_parts(self._handle))

    def commit_index(self) -> int | None:
        """Return raft's commit index, or None if the node is not running."""
        with self._settings_lock:
            return None if self._handle is None else int(self._library.c.dbaccessor_commit_index(self._handle))

    def stored_index(self) -> int:
        """Return the index of the last entry on the node's disk, or 0 if that is unknown."""
        with self._settings_lock:
            return 0 if self._handle is None else int(self._library.c.dbaccessor_stored_index(self._handle))

    def log_indexes(self) -> tuple[int, int] | None:
        """Return raft's commit index and last index, for monitoring only. Return None if the node is not running."""
        c = self._library.c
        with self._settings_lock:
            if self._handle is None:
                return None
            return int(c.dbaccessor_commit_index(self._handle)), int(c.dbaccessor_last_index(self._handle))

    def disk_failure(self) -> str | None:
        """Return the write error that has stopped raft until the next start, or None."""
        return None if self._handle is None else _disk_failure(self._library, self._handle)

    def has_raft_stopped(self) -> bool:
        """Return whether an error has stopped raft until the next start."""
        return self._handle is not None and bool(self._library.c.dbaccessor_raft_has_stopped(self._handle))

    def _configure(self, handle: Any) -> Iterator[tuple[str, int]]:
        """Apply the settings. Yield the name of each, and the library's return code."""
        c = self._library.c
        self._callback = self._make_callback()
        connect_code = c.dqlite_node_set_connect_func(handle, self._callback, self._library.ffi.NULL)
        yield "setting the connect function", connect_code
        yield "setting the latency", c.dqlite_node_set_network_latency_ms(handle, self._latency_ms)
        c.dbaccessor_set_split_pages(handle, size_limits.for_split(sends_parts=False) // size_limits.PAGE_BYTES)
        yield "setting the busy timeout", c.dqlite_node_set_busy_timeout(handle, _BUSY_TIMEOUT_MS)
        # Prevent a snapshot during startup. After `recover`, it would get term 1 and so be treated as the oldest one.
        threshold = trailing = snapshot_pace.MAX_KEPT_ENTRIES
        yield (
            f"setting the snapshot threshold to {threshold} transactions",
            c.dqlite_node_set_snapshot_params(handle, threshold, trailing),
        )

    def stop(self) -> None:
        """Stop the node and wait for its threads to exit. Does nothing if it is not running."""
        if self._handle is None:
            return
        with self._settings_lock:
            handle = self._handle
            self._handle = None
        code = self._library.c.dqlite_node_stop(handle)
        if code != 0:
            log.warning("stopping %s returned %d: %s", self.name, code, node_handle.message(self._library, handle))
        self._library.c.dqlite_node_destroy(handle)
        self._callback = None

    def _make_callback(self) -> Any:
        ffi = self._library.ffi

        def connect(_argument: Any, address: Any, fd: Any) -> int:
            # This runs on a thread of libuv's pool. It must not raise, because an exception cannot pass into C.
            try:
                fd[0] = self._connect(ffi.string(address).decode("utf-8", "replace"))
            except OSError as error:
                log.debug("%s cannot connect: %s", self.name, error)
                return 1
            except BaseException:
                log.exception("%s: unexpected error in the connect function", self.name)
                return 1
            return 0

        return ffi.callback("int(void *, const char *, int *)", connect, error=1)


def _disk_failure(library: native.Library, handle: Any) -> str | None:
    text = library.c.dbaccessor_disk_failure(handle)
    return library.ffi.string(text).decode("utf-8", "replace") if text else None


def _check_files(directory: Path, operation: str, dqlite_id: int) -> None:
    """Check the files before the library opens them, and make sure that the node votes only once in each term.

    Raises Refused if these files would make the library abort, hang or skip entries. Raises NotReady if the files
    with the node's vote cannot be read or written.
    """
    with node_handle.locked(directory):
        try:
            hazard = disk_log.hazard(directory)
        except file_format.UnknownFormat as error:
            hazard = str(error)
        except OSError:
            hazard = ""  # The library will hit the same error, and can tell whether the data caused it.
        if hazard:
            raise errors.Refused(f"{operation}: {hazard}")
        try:
            disk_log.keep_one_vote(directory, dqlite_id)
        except OSError as error:
            raise errors.NotReady(
                f"{operation}: cannot access the node's stored vote: {error.strerror or error}"
            ) from error


def recover(directory: Path, dqlite_id: int, name: str) -> None:
    """Make this node the only member of the cluster in `directory`, as a voter. The node must be stopped.

    Raises NotReady if another process uses the directory or the disk is full. Raises Refused if the data cannot be
    read; this process then keeps the directory locked. This function appends an entry of term 1, even if the last term
    was higher. So terms from before and after a recovery cannot be compared.
    """
    library = native.load()
    _check_files(directory, f"recovering {name}", dqlite_id)
    handle = node_handle.create(library, dqlite_id, name, directory)
    try:
        address = library.ffi.new("char[]", name.encode())
        infos = library.ffi.new("dqlite_node_info_ext[1]")
        infos[0].size = library.ffi.sizeof("dqlite_node_info_ext")
        infos[0].id = dqlite_id
        infos[0].address = int(library.ffi.cast("uintptr_t", address))
        infos[0].dqlite_role = 0  # A voter.
        node_handle.check(library, handle, f"recovering {name}", library.c.dqlite_node_recover_ext(handle, infos, 1))
    finally:
        library.c.dqlite_node_destroy(handle)


def last_entry(directory: Path, dqlite_id: int, name: str) -> LastEntry:
    """Return the newest entry of the log in `directory`, with index 0 if it is empty. The node must be stopped."""
    library = native.load()
    _check_files(directory, f"reading the log of {name}", dqlite_id)
    with node_handle.locked(directory):
        handle = node_handle.create(library, dqlite_id, name, directory)
        try:
            index, term = library.ffi.new("uint64_t *"), library.ffi.new("uint64_t *")
            code = library.c.dqlite_node_describe_last_entry(handle, index, term)
            node_handle.check(library, handle, f"reading the last entry of {name}", code)
            return LastEntry(term=int(term[0]), index=int(index[0]))
        finally:
            library.c.dqlite_node_destroy(handle)
