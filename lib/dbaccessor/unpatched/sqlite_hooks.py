"""Sets up every SQLite connection of a node, regardless of its client. `wal_guard` calls `Hooks.attach`.

A connection gets safe pragmas, a commit hook, and the SQL functions that our clients call. The engine does the same in
C. As in `wal_guard`, the callbacks run on the node's threads. They cost one Python call per write COMMIT, and three per
client connection. `runaway` adds its own.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: a spilled transaction can be rolled back, automatic checkpoints stay off, and no workaround needs a hook
"""

from __future__ import annotations

import ctypes
from ctypes import CFUNCTYPE, POINTER, c_int, c_uint, c_void_p
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import group
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.dqlite.workarounds import reader_gate, size_limits
from dbaccessor.sql import counters, statements, wide_rows
from dbaccessor.unpatched import runaway
from dbaccessor.unpatched.client_connections import CONNECTIONS
from dbaccessor.unpatched.client_tokens import ClientTokens
from dbaccessor.unpatched.sqlite_api import SqliteApi

_PRAGMAS: Final = (
    # Keep all changed pages in memory until COMMIT. If SQLite writes some of them to the log earlier, and a failed
    # statement then rolls them back, libdqlite does not replicate the COMMIT, and aborts at the next write.
    b"PRAGMA cache_spill = OFF;"
    # Overwrite deleted rows only in pages that are written anyway. Debian's SQLite overwrites every freed page.
    b"PRAGMA secure_delete = FAST;"
)
# SQLite 3.53 converts a real to text with up to 17 digits, and 3.40 with 15. An index on such text would lose rows
# after an upgrade, and members would disagree. Versions without this option use 15.
_DBCONFIG_FP_DIGITS = 1023
_REAL_DIGITS = 15
_DBSTATUS_CACHE_USED: Final = 1
_DBSTATUS_DEFERRED_FKS: Final = 10
_TRANSIENT: Final = -1  # SQLite copies the value.
# SQLITE_UTF8 and SQLITE_DIRECTONLY: no view and no trigger can call the function.
_FUNCTION_FLAGS: Final = 1 | 0x80000

# An SQL function gets the context of its call, the number of its arguments, and their values.
_SqlFunction = CFUNCTYPE(None, c_void_p, c_int, POINTER(c_void_p))


class Hooks:
    """Hooks into the SQLite of the libdqlite at `path`. Keep this object alive for as long as the process runs.

    A connection is identified by its address, `db`.
    """

    def __init__(self, path: str) -> None:
        sqlite = SqliteApi(path)
        FUNCTIONS.load(sqlite.library)
        CONNECTIONS.load(sqlite.library, sqlite.declare)
        FUNCTIONS.create_function(size_limits.COMMIT_FUNCTION, 0, lambda: size_limits.commit_bytes)
        self._sqlite = sqlite
        self._runaway = runaway.Guard(sqlite.declare, self._is_too_large)
        self._tokens = ClientTokens(sqlite)
        # The connections that serve several callers in turn. None of them may see the rowid of an earlier one.
        self._forgetting_rowids: set[int] = set()

        # SQLite keeps only the addresses of these callbacks, so this object keeps them alive.
        self._on_commit = CFUNCTYPE(c_int, c_void_p)(self._before_commit)
        self._on_rollback = CFUNCTYPE(None, c_void_p)(self._forget_rowid)
        self._on_autovacuum = CFUNCTYPE(c_uint, c_void_p, c_void_p, c_uint, c_uint, c_uint)(_count_pages_to_vacuum)
        # By name and number of arguments.
        self._functions = {
            (statements.TOKEN_FUNCTION, 1): _SqlFunction(self._take_reader_token),
            (statements.WRITER_TOKEN_FUNCTION, 1): _SqlFunction(self._take_writer_token),
            (wide_rows.FUNCTION, 1): _SqlFunction(self._describe_columns),
            (wide_rows.FUNCTION, 2): _SqlFunction(self._describe_columns),
            (group.CHECK_FUNCTION, 0): _SqlFunction(self._check_deferred),
            (counters.FUNCTION, 1): _SqlFunction(self._set_rowid),
            (reader_gate.FUNCTION, 0): _SqlFunction(self._admit_reader),
        }

    def attach(self, db: int) -> int:
        """Set up a new connection and return SQLite's result code. An error makes opening the connection fail."""
        sqlite = self._sqlite
        CONNECTIONS.note_opening(db)
        self._forgetting_rowids.discard(db)  # A closed connection may have had this address.
        sqlite.commit_hook(db, self._on_commit, db)
        sqlite.autovacuum_pages(db, self._on_autovacuum, None, None)
        sqlite.db_config(db, _DBCONFIG_FP_DIGITS, _REAL_DIGITS, None)
        for (name, count), function in self._functions.items():
            if code := sqlite.create_function(db, name.encode(), count, _FUNCTION_FLAGS, None, function, None, None):
                return int(code)
        if code := FUNCTIONS.attach(db):
            return int(code)
        max_pages = size_limits.MAX_DATABASE_BYTES // size_limits.PAGE_BYTES
        return int(sqlite.exec(db, _PRAGMAS + b"PRAGMA max_page_count = %d" % max_pages, None, None, None))

    # Commit and rollback hooks.

    def _before_commit(self, db: int) -> bool:
        """Return True to roll the transaction back."""
        self._switch_off_checkpoints(db)
        self._runaway.take_spills(db)
        self._forget_rowid(db)
        return db in self._tokens.abandoned or self._is_too_large(db)

    def _switch_off_checkpoints(self, db: int) -> None:
        """Switch off SQLite's automatic checkpoint. libdqlite's own checkpoints, after replication, remain.

        At 1,000 frames, the automatic one copies a transaction into the database before it is replicated. If the node
        is deposed and becomes leader again, it returns rows that were never committed, or reports a malformed database.
        Its writes then spread the damage. tests/functional/dbaccessor/member/test_deposed_leader.py shows this.

        This cannot be done earlier. libdqlite disables the checkpoint while the connection opens, but SQLite applies
        its default afterwards, and libdqlite rejects `PRAGMA wal_autocheckpoint`. Restarting each former leader would
        not work either: replaying a long log takes longer than an election timeout, so two voters could restart each
        other forever.
        """
        self._sqlite.wal_autocheckpoint(db, 0)

    def _is_too_large(self, db: int) -> bool:
        # The cache has all changed pages. SQLite drops the unchanged ones when the cache is larger than 2 MB.
        return self._sqlite.read_status(db, _DBSTATUS_CACHE_USED) > size_limits.commit_bytes

    def _forget_rowid(self, db: int) -> None:
        if db in self._forgetting_rowids:
            self._sqlite.set_last_insert_rowid(db, 0)

    # The SQL functions.

    def _take_reader_token(self, context: int, _count: int, arguments: Any) -> None:
        """Register a read-only connection. Fail if the leader has aborted its earlier read."""
        db = self._sqlite.context_db_handle(context)
        self._tokens.add_reader(db, self._sqlite.value_int64(arguments[0]))
        if CONNECTIONS.is_ended(db):
            self._sqlite.result_error_code(context, errors.READER_ENDED)

    def _take_writer_token(self, context: int, _count: int, arguments: Any) -> None:
        """Register a connection that writes, and limit the size of its transactions."""
        db = self._sqlite.context_db_handle(context)
        self._tokens.add_writer(db, self._sqlite.value_int64(arguments[0]))
        self._runaway.attach(db, size_limits.commit_bytes)

    def _describe_columns(self, context: int, count: int, arguments: Any) -> None:
        """Return the names of the columns of the statement in the first argument, with NUL between them.

        With a second argument, return their declared types instead. Return NULL if the statement does not compile.
        """
        sqlite = self._sqlite
        describe = sqlite.column_name if count == 1 else sqlite.column_decltype
        sql = sqlite.value_text(arguments[0]) or b""
        statement = c_void_p()
        sqlite.prepare_v2(sqlite.context_db_handle(context), sql, -1, ctypes.byref(statement), None)
        if statement.value is not None:
            columns = b"\0".join(describe(statement, n) or b"" for n in range(sqlite.column_count(statement)))
            sqlite.finalize(statement)
            sqlite.result_blob(context, columns, len(columns), _TRANSIENT)

    def _check_deferred(self, context: int, _count: int, _arguments: Any) -> None:
        """Fail while a deferred foreign key is violated."""
        db = self._sqlite.context_db_handle(context)
        self._forget_rowid(db)  # The next statement belongs to another caller.
        if self._sqlite.read_status(db, _DBSTATUS_DEFERRED_FKS):
            self._sqlite.result_error(context, group.VIOLATED.encode(), -1)

    def _set_rowid(self, context: int, _count: int, arguments: Any) -> None:
        """Set `last_insert_rowid()`. From now on, reset it at the end of each transaction."""
        db = self._sqlite.context_db_handle(context)
        self._forgetting_rowids.add(db)
        self._sqlite.rollback_hook(db, self._on_rollback, db)
        self._sqlite.set_last_insert_rowid(db, self._sqlite.value_int64(arguments[0]))

    def _admit_reader(self, context: int, _count: int, _arguments: Any) -> None:
        """Return what `reader_gate` decides about this connection's next read."""
        db = self._sqlite.context_db_handle(context)
        self._sqlite.result_int(context, CONNECTIONS.admit_reader(db))


def _count_pages_to_vacuum(_context: int, _schema: int, _pages: int, _free_pages: int, _page_bytes: int) -> int:
    """Keep all free pages, because libdqlite overflows a buffer when it snapshots a database that has shrunk.

    SQLite only calls this with `auto_vacuum = FULL`, which imports preserved up to version 0.4.0.
    """
    return 0
