"""Limits the node's clients and inspects their reads, through the functions in engine/src/client_hooks.c."""

from __future__ import annotations

import ctypes
from collections.abc import Collection
from typing import Any, Final, NamedTuple

from dbaccessor.dqlite import database_load
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.dqlite.workarounds import reader_gate, size_limits, snapshot_check
from dbaccessor.support.sanitize import plain

DECLARATIONS: Final = """
struct python {
    int (*define_functions)(uintptr_t db);
    int (*admit_reader)(uint64_t client, uint64_t database, unsigned frames);
    int (*check_database)(const char *name, const char *vfs);
};
struct client_state { uint64_t id; uint64_t read; unsigned frames; bool is_running; };
struct database_load {
    uint64_t commits, commit_nanoseconds, waits, wait_nanoseconds, lock_conflicts, snapshot_conflicts;
    char database[64];
};
struct write_lock { uint64_t client, node, milliseconds; char database[136]; char socket[112]; };

void dbaccessor_guard_node(dqlite_node *n, const struct python *callbacks);
void dbaccessor_set_limits(int64_t memory, int64_t transaction, int64_t database, int64_t value, bool covers_database);
void dbaccessor_explain_transaction_limit(const char *reason);
size_t dbaccessor_list_clients(struct client_state *states, size_t capacity);
void dbaccessor_end_read(uint64_t read);
size_t dbaccessor_list_write_locks(struct write_lock *locks, size_t capacity);
int dbaccessor_count_openings(void);
uint64_t dbaccessor_openings(void);
int dbaccessor_loop_clock(void);
uint64_t dbaccessor_count_commits(unsigned path);
size_t dbaccessor_list_database_loads(struct database_load *loads, size_t capacity);
uint64_t dbaccessor_read_commit_durations(uint64_t buckets[17]);
"""
_INTERNAL_ERROR: Final = 2  # SQLite's result code.
_PATHS: Final = ("leader", "moved", "replica", "shared")  # `enum path` in engine/src/client.h.
_MAX_LOCKS: Final = 64  # As in engine/src/write_locks.c.


class Read(NamedTuple):
    """A long-running query or read-only transaction.

    `polls` is the number of `long_reads` calls that it has survived, and `frames` is the write-ahead log's length.
    """

    token: int
    polls: int
    frames: int


class HeldLock(NamedTuple):
    """A write lock that has been held for at least a second. `socket` is the name of the holder's socket, or b""."""

    database: str
    seconds: float
    socket: bytes


class EngineGuards:
    """The guards of all nodes in this process. `ffi` and `c` are the cffi objects for the library at `path`."""

    def __init__(self, path: str, ffi: Any, c: Any) -> None:
        self._ffi = ffi
        self._c = c
        self._admissions = reader_gate.Admissions(self._reading_clients)
        self._polls: dict[int, int] = {}  # The number of `long_reads` calls that each read has survived.
        self._client_count = 0  # The number of clients in the previous listing.
        check = snapshot_check.Check(path)
        FUNCTIONS.load(ctypes.PyDLL(path))
        FUNCTIONS.create_function(size_limits.COMMIT_FUNCTION, 0, lambda: size_limits.commit_bytes)
        c.dbaccessor_count_openings()

        def check_database(name: Any, vfs: Any) -> int:
            return check.result_code(ffi.string(name), ffi.string(vfs))

        self._callbacks = (
            ffi.callback("int(uintptr_t)", FUNCTIONS.attach, error=_INTERNAL_ERROR),
            ffi.callback("int(uint64_t, uint64_t, unsigned)", self._admissions.admit),
            ffi.callback("int(const char *, const char *)", check_database, error=_INTERNAL_ERROR),
        )
        # Never free the callbacks, not even when the interpreter exits: a running node may still call them.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(self))

    @property
    def openings(self) -> int:
        """How many SQLite connections the nodes have opened."""
        return int(self._c.dbaccessor_openings())

    @property
    def loop_clock(self) -> int | None:
        """The CPU clock of the node loop that opened the most recent connection."""
        return int(self._c.dbaccessor_loop_clock()) if self.openings else None

    def attach(self, handle: Any) -> None:
        """Guard a node that has not started yet."""
        self.apply_limits()
        self._c.dbaccessor_guard_node(handle, self._ffi.new("struct python *", self._callbacks))

    def apply_limits(self) -> None:
        """Apply the current values in `size_limits` to the clients."""
        self._c.dbaccessor_explain_transaction_limit(size_limits.commit_reason.encode())
        self._c.dbaccessor_set_limits(
            size_limits.for_statements(),
            size_limits.commit_bytes,
            size_limits.MAX_DATABASE_BYTES,
            size_limits.for_value(0),
            size_limits.max_value_mib is None,
        )

    def longest_log_frames(self) -> int:
        """Return the length of the longest write-ahead log that a client has open. No other log can grow."""
        return max((client.frames for client in self.clients()), default=0)

    def count_commits(self) -> dict[str, int]:
        """Return the number of commits on this node, keyed by where the transaction ran."""
        return {path: int(self._c.dbaccessor_count_commits(number)) for number, path in enumerate(_PATHS)}

    def read_load(self, names: Collection[str]) -> database_load.Load:
        """Return the commits, lock waits and conflicts of these databases. Thread-safe."""
        return database_load.read(self._ffi, self._c, names)

    def long_reads(self, min_frames: int) -> list[Read]:
        """Return the reads still running since the previous call, on databases whose log has at least `min_frames`."""
        frames = {client.read: client.frames for client in self.clients() if client.read}
        self._polls = {read: self._polls.get(read, -1) + 1 for read in frames if frames[read] >= min_frames}
        return [Read(read, polls, frames[read]) for read, polls in self._polls.items() if polls]

    def end_read(self, token: int) -> None:
        """Abort a read that `long_reads` returned. Later reads on its connection fail with READER_ENDED."""
        self._c.dbaccessor_end_read(token)

    def write_locks(self, dqlite_id: int | None) -> list[HeldLock]:
        """Return the write locks on this node, or with None on all nodes, as of the last tick. Thread-safe."""
        locks = self._ffi.new("struct write_lock[]", _MAX_LOCKS)
        text = self._ffi.string
        return [
            HeldLock(
                database=plain(text(lock.database).decode(errors="replace")),
                seconds=lock.milliseconds / 1000,
                socket=b"\0" + name if (name := text(lock.socket)) else b"",
            )
            for lock in locks[0 : self._c.dbaccessor_list_write_locks(locks, _MAX_LOCKS)]
            if dqlite_id in (None, lock.node)
        ]

    def clients(self) -> list[Any]:
        """Return a `struct client_state` for each client that has a database open."""
        while True:
            capacity = 2 * self._client_count + 8
            states = self._ffi.new("struct client_state[]", capacity)
            count = self._c.dbaccessor_list_clients(states, capacity)
            self._client_count = count
            if count <= capacity:
                # Copy each item, because it does not keep its array alive.
                return [self._ffi.new("struct client_state *", states[n]) for n in range(count)]

    def _reading_clients(self) -> dict[int, bool]:
        return {client.id: bool(client.read) for client in self.clients()}
