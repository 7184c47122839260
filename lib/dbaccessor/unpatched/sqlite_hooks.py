"""Sets up each SQLite connection of a node, whichever client has opened it. `wal_guard` calls `Hooks.attach`.

The commit hook switches off SQLite's automatic checkpoint. At 1,000 frames, that checkpoint copies a transaction into
the database before it is replicated. If the node is deposed and leads again, it returns rows that were never committed,
or reports "database disk image is malformed", and its writes spread the damage. libdqlite switches the checkpoint off
in an automatic extension, but SQLite applies its default afterwards, and libdqlite refuses `PRAGMA wal_autocheckpoint`.
Its own checkpoints, after replication, remain. Restarting each former leader is no remedy: replaying a long log
outlasts an election timeout, so two voters can restart each other again and again.
tests/functional/dbaccessor/member/test_deposed_leader.py fails without this hook.

The hooks cost one call of Python per COMMIT of a write, and three per connection of a client. `runaway` adds its own.

As in `wal_guard`, the callbacks run on the node's threads. The calls into SQLite keep the GIL, because they are quick
and never block. Only compiling releases it.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: a spilled transaction can be rolled back, automatic checkpoints stay off, and no workaround needs a hook
"""

from __future__ import annotations

import ctypes
import itertools
from collections.abc import Callable
from ctypes import CFUNCTYPE, POINTER, c_char_p, c_int, c_int64, c_uint, c_void_p
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.protocol import batch
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.dqlite.workarounds import reader_gate, size_limits
from dbaccessor.sql import counters, statements, wide_rows
from dbaccessor.unpatched import abandoned_statements, autocommit_flag, runaway
from dbaccessor.unpatched.client_connections import CONNECTIONS

_PRAGMAS: Final = (
    # Keep all changed pages in memory until COMMIT. If SQLite writes some of them to the log earlier, and a failed
    # statement then takes them back, libdqlite does not replicate the COMMIT, and aborts at the next write.
    b"PRAGMA cache_spill = OFF;"
    # Overwrite deleted rows only in pages that are written anyway. Debian's SQLite overwrites every freed page.
    b"PRAGMA secure_delete = FAST;"
)
# SQLite 3.53 turns a real into text with up to 17 digits, and 3.40 with 15. An index on such a text would lose its rows
# in an upgrade, and members would disagree. A SQLite without this option prints 15.
_DBCONFIG_FP_DIGITS = 1023
_REAL_DIGITS = 15
_DBSTATUS_CACHE_USED: Final = 1
_DBSTATUS_DEFERRED_FKS: Final = 10
_TRACE_CLOSE: Final = 8
_TRANSIENT: Final = -1  # SQLite copies the value.
# SQLITE_UTF8 and SQLITE_DIRECTONLY: no view and no trigger can call the function.
_FUNCTION_FLAGS: Final = 1 | 0x80000


class Hooks:
    """Uses the SQLite of the libdqlite at `path`. Keep this object for as long as the process runs."""

    def __init__(self, path: str) -> None:
        library = ctypes.PyDLL(path)

        def declare(name: str, result: Any, *arguments: Any) -> Any:
            return ctypes.PYFUNCTYPE(result, c_void_p, *arguments)((f"sqlite3_{name}", library))

        FUNCTIONS.load(library)
        CONNECTIONS.load(library, declare)
        FUNCTIONS.create_function(size_limits.COMMIT_FUNCTION, 0, lambda: size_limits.commit_bytes)
        self._runaway = runaway.Guard(declare, self._is_too_large)
        self._exec = declare("exec", c_int, c_char_p, c_void_p, c_void_p, c_void_p)
        self._commit_hook = declare("commit_hook", c_void_p, c_void_p, c_void_p)
        self._rollback_hook = declare("rollback_hook", c_void_p, c_void_p, c_void_p)
        self._set_rowid = declare("set_last_insert_rowid", None, c_int64)
        self._autovacuum_pages = declare("autovacuum_pages", c_int, c_void_p, c_void_p, c_void_p)
        self._on_autovacuum = CFUNCTYPE(c_uint, c_void_p, c_void_p, c_uint, c_uint, c_uint)(_count_pages_to_vacuum)
        self._autocheckpoint = declare("wal_autocheckpoint", c_int, c_int)
        self._db_config = library.sqlite3_db_config
        self._db_config.argtypes = c_void_p, c_int  # The other arguments are variadic.
        self._db_status = declare("db_status", c_int, c_int, c_void_p, c_void_p, c_int)
        self._create_function = declare("create_function", c_int, c_char_p, c_int, c_int, *[c_void_p] * 4)
        self._db_of = declare("context_db_handle", c_void_p)
        self._integer = declare("value_int64", c_int64)
        self._trace = declare("trace_v2", c_int, c_uint, c_void_p, c_void_p)
        self._interrupt = declare("interrupt", None)
        self._is_autocommit = autocommit_flag.find_reader(library)
        self._text = declare("value_text", c_char_p)
        self._column_count = declare("column_count", c_int)
        self._column_name = declare("column_name", c_char_p, c_int)
        self._column_type = declare("column_decltype", c_char_p, c_int)
        self._result_blob = declare("result_blob", None, c_char_p, c_int, c_void_p)
        self._result_integer = declare("result_int", None, c_int)
        self._result_error = declare("result_error", None, c_char_p, c_int)
        self._result_code = declare("result_error_code", None, c_int)
        self._prepare = CFUNCTYPE(c_int, c_void_p, c_char_p, c_int, c_void_p, c_void_p)(("sqlite3_prepare_v2", library))
        self._finalize = CFUNCTYPE(c_int, c_void_p)(("sqlite3_finalize", library))
        self._on_describe = CFUNCTYPE(None, c_void_p, c_int, POINTER(c_void_p))(self._describe)
        self._on_check = CFUNCTYPE(None, c_void_p, c_int, c_void_p)(self._check_deferred)
        self._on_admit = CFUNCTYPE(None, c_void_p, c_int, c_void_p)(self._admit_reader)
        self._on_commit = CFUNCTYPE(c_int, c_void_p)(self._before_commit)
        self._on_rollback = CFUNCTYPE(None, c_void_p)(self._forget_rowid)
        self._on_rowid = CFUNCTYPE(None, c_void_p, c_int, POINTER(c_void_p))(self._take_rowid)
        self._on_token = CFUNCTYPE(None, c_void_p, c_int, POINTER(c_void_p))(self._take_reader_token)
        self._on_writer_token = CFUNCTYPE(None, c_void_p, c_int, POINTER(c_void_p))(self._take_writer_token)
        self._on_close = CFUNCTYPE(c_int, c_uint, c_void_p, c_void_p, c_void_p)(self._drop_token)
        # The token of each connection that has one, by the connection's address.
        self._tokens: dict[int, int] = {}
        # The addresses of the connections that must not commit any more, because they are being interrupted.
        self._abandoned: set[int] = set()
        # The addresses of the connections on which a client has called the function of `counters`.
        self._forgetting_rowids: set[int] = set()

    def attach(self, db: int) -> int:
        """Set up the new connection at the address `db`. Return SQLite's result code: an error fails the opening."""
        CONNECTIONS.note_opening(db)
        self._forgetting_rowids.discard(db)  # A closed connection may have had this address.
        self._commit_hook(db, self._on_commit, db)
        self._autovacuum_pages(db, self._on_autovacuum, None, None)
        self._db_config(db, _DBCONFIG_FP_DIGITS, _REAL_DIGITS, None)
        for name, count, function in (
            (statements.TOKEN_FUNCTION, 1, self._on_token),
            (statements.WRITER_TOKEN_FUNCTION, 1, self._on_writer_token),
            (wide_rows.FUNCTION, 1, self._on_describe),
            (wide_rows.FUNCTION, 2, self._on_describe),
            (batch.CHECK_FUNCTION, 0, self._on_check),
            (counters.FUNCTION, 1, self._on_rowid),
            (reader_gate.FUNCTION, 0, self._on_admit),
        ):
            if code := self._create_function(db, name.encode(), count, _FUNCTION_FLAGS, None, function, None, None):
                return int(code)
        pragmas = _PRAGMAS + b"PRAGMA max_page_count = %d" % (size_limits.MAX_DATABASE_BYTES // size_limits.PAGE_BYTES)
        return int(FUNCTIONS.attach(db) or self._exec(db, pragmas, None, None, None))

    def _describe(self, context: int, count: int, arguments: Any) -> None:
        describe = self._column_name if count == 1 else self._column_type
        statement = c_void_p()
        self._prepare(self._db_of(context), self._text(arguments[0]) or b"", -1, ctypes.byref(statement), None)
        if statement.value is not None:
            names = b"\0".join(describe(statement, n) or b"" for n in range(self._column_count(statement)))
            self._finalize(statement)
            self._result_blob(context, names, len(names), _TRANSIENT)

    def _check_deferred(self, context: int, _count: int, _arguments: int) -> None:
        self._forget_rowid(self._db_of(context))  # The next statement is another caller's.
        violated = c_int()
        highest = c_int()
        self._db_status(self._db_of(context), _DBSTATUS_DEFERRED_FKS, ctypes.byref(violated), ctypes.byref(highest), 0)
        if violated.value:
            self._result_error(context, batch.VIOLATED.encode(), -1)

    def _admit_reader(self, context: int, _count: int, _arguments: int) -> None:
        self._result_integer(context, CONNECTIONS.admit_reader(self._db_of(context)))

    def _take_rowid(self, context: int, _count: int, arguments: Any) -> None:
        db = self._db_of(context)
        self._forgetting_rowids.add(db)
        self._rollback_hook(db, self._on_rollback, db)
        self._set_rowid(db, self._integer(arguments[0]))

    def _forget_rowid(self, db: int) -> None:
        if db in self._forgetting_rowids:
            self._set_rowid(db, 0)

    def _before_commit(self, db: int) -> bool:
        """Return True to roll the transaction back."""
        # After a commit, SQLite would copy a log of 1,000 frames into the database, before raft has replicated it.
        # libdqlite switches that off while the connection opens, but at the end of the opening SQLite switches it on.
        self._autocheckpoint(db, 0)
        self._runaway.take_spills(db)
        self._forget_rowid(db)
        return db in self._abandoned or self._is_too_large(db)

    def _is_too_large(self, db: int) -> bool:
        # The cache has all changed pages. SQLite drops the unchanged ones when the cache is larger than 2 MB.
        used = c_uint()
        highest = c_int()
        self._db_status(db, _DBSTATUS_CACHE_USED, ctypes.byref(used), ctypes.byref(highest), False)
        return used.value > size_limits.commit_bytes

    def _take_reader_token(self, context: int, _count: int, arguments: Any) -> None:
        db = self._db_of(context)
        self._take_token(db, self._integer(arguments[0]), lambda: self._interrupt(db), writes=False)
        if CONNECTIONS.is_ended(db):
            self._result_code(context, errors.READER_ENDED)

    def _take_writer_token(self, context: int, _count: int, arguments: Any) -> None:
        db = self._db_of(context)
        repeats = itertools.count()

        def interrupt() -> None:
            if next(repeats) < abandoned_statements.WRITER_GRACE_REPEATS:
                return
            # The order matters. A COMMIT that has already passed the commit hook has set autocommit, which stays set
            # until its checkpoint is over. Any later COMMIT is rolled back, and so has no checkpoint.
            self._abandoned.add(db)
            if self._is_autocommit is not None and not self._is_autocommit(db):
                self._interrupt(db)

        self._take_token(db, self._integer(arguments[0]), interrupt, writes=True)
        self._runaway.attach(db, size_limits.commit_bytes)

    def _take_token(self, db: int, token: int, interrupt: Callable[[], None], *, writes: bool) -> None:
        if token and db not in self._tokens:
            self._trace(db, _TRACE_CLOSE, self._on_close, None)
            self._tokens[db] = token
            abandoned_statements.add(token, interrupt)
            CONNECTIONS.add(db, token, writes=writes)

    def _drop_token(self, _event: int, _context: int, db: int, _unused: int) -> int:
        abandoned_statements.remove(self._tokens.pop(db, 0))
        CONNECTIONS.remove(db)
        self._abandoned.discard(db)
        return 0


def _count_pages_to_vacuum(_context: int, _schema: int, _pages: int, _free_pages: int, _page_bytes: int) -> int:
    """Keep all free pages, because libdqlite writes beyond a buffer in the snapshot of a database that has shrunk.

    SQLite asks this only under `auto_vacuum = FULL`, which imports kept up to version 0.4.0.
    """
    return 0
