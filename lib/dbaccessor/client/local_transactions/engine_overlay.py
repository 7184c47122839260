"""A SQLite connection to an overlay of the replica. It calls overlay.c and local_transaction.c in engine/src."""

from __future__ import annotations

import ctypes
import functools
import sqlite3
from ctypes import c_bool, c_int, c_int64, c_ubyte
from pathlib import Path
from typing import Final

from dbaccessor.client.local_reads import engine_messages, engine_sqlite
from dbaccessor.client.local_reads.engine_sqlite import EngineSqlite
from dbaccessor.client.local_reads.guard import Guard
from dbaccessor.client.local_reads.queries import Part
from dbaccessor.sql.values import Value

# The bits of `State.dependencies`, which engine/sqlite_appendix.c finds in a statement's bytecode.
DEPENDS_ON_CONNECTION: Final = 1  # It uses a connection counter, or depends on the SQLite build.
DEPENDS_ON_HOST: Final = 2  # A function or collation that SQLite itself does not implement.
DEPENDS_ON_MODULE: Final = 4  # It writes, and uses a virtual table module other than FTS5.

# One of the bits of `Recording.used`. The others indicate use of the current time and of random values.
USES_TIME_ZONE: Final = 4
MAX_RECORDED_BYTES: Final = 64 << 10


class Changes(ctypes.Structure):
    """`struct changes` in engine/src/digests.h."""

    _fields_ = (("digest", c_int64), ("has_random_rowid", c_bool))


class Recording(ctypes.Structure):
    """`struct recording` in engine/src/inputs.h."""

    _fields_ = (
        ("supplier", ctypes.c_void_p),
        ("clock_offset", c_int64),
        ("latest_time", c_int64),
        ("size", c_int64),
        ("used", c_int),
        ("has_leaders_clock", c_bool),
        ("data", c_ubyte * MAX_RECORDED_BYTES),
    )


class State(ctypes.Structure):
    """`struct transaction` in the C file, which describes the fields."""

    _fields_ = (
        ("max_value_bytes", c_int),
        ("max_expression_depth", c_int),
        ("max_trigger_depth", c_int),
        ("build", c_int64),
        ("estimates", c_int64),
        ("changes", Changes),
        ("last_rowid", c_int64),
        ("changed_rows", c_int64),
        ("total_changes", c_int64),
        ("dependencies", c_int),
        ("violates_deferred_keys", c_bool),
        ("is_open", c_bool),
        ("is_undone", c_bool),
        ("has_set_rowid", c_bool),
        ("recording", Recording),
    )


@functools.cache
def _load() -> ctypes.CDLL:
    """Return the engine, with the overlay's file system registered."""
    engine = engine_sqlite.load()
    assert engine is not None
    engine.dbaccessor_register_overlay_v2()
    return engine


class EngineOverlay(EngineSqlite):
    """A connection that reads the database in `path`, and whose changes never leave its memory."""

    def __init__(self, path: Path, guard: Guard) -> None:
        self.state = State()
        self._state_pointer = ctypes.byref(self.state)
        super().__init__(_load(), f"{path.as_uri()}?vfs=dbaccessor-overlay", busy_seconds=0, guard=guard)

    def note_begin(self) -> None:
        """Reset `state`. Call this after BEGIN, and after a query that has loaded the current schema."""
        self._check(self._engine.dbaccessor_transaction_begin(self._pointer, self._state_pointer))

    def run_whole(self, sql: str, values: tuple[Value, ...], max_rows: int) -> tuple[Part, tuple[str, ...]]:
        """Run a statement to completion, and update `state`. Return its rows and column names.

        Unless `max_rows` is 0, raises NotSupportedError if the result reaches that many rows, or a few hundred KiB.
        """
        request = engine_messages.encode_query(sql, values)
        code = self._engine.dbaccessor_transaction_run(self._pointer, self._state_pointer, request, max_rows)
        self._check(code)
        if code == sqlite3.SQLITE_ROW:
            raise sqlite3.NotSupportedError("a statement returns a large result")
        return engine_messages.decode_result(self._handle.output[: self._handle.output_size])
