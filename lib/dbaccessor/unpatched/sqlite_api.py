"""Declares the functions of SQLite that `sqlite_hooks` and `client_tokens` call.

The calls keep the GIL, because they are quick and never block. Only `prepare_v2` and `finalize` release it.

Versions: all
Test: tests/functional/dbaccessor/dqlite/test_sqlite_hooks.py
Remove when: `sqlite_hooks` is removed
"""

from __future__ import annotations

import ctypes
from ctypes import CFUNCTYPE, c_char_p, c_int, c_int64, c_uint, c_void_p
from typing import Any


class SqliteApi:
    """The SQLite of the libdqlite at `path`. Each function has its C name, without the prefix `sqlite3_`."""

    def __init__(self, path: str) -> None:
        self.library = ctypes.PyDLL(path)
        declare = self.declare

        # The first argument of these is a connection.
        self.exec = declare("exec", c_int, c_char_p, c_void_p, c_void_p, c_void_p)
        self.interrupt = declare("interrupt", None)
        self.commit_hook = declare("commit_hook", c_void_p, c_void_p, c_void_p)
        self.rollback_hook = declare("rollback_hook", c_void_p, c_void_p, c_void_p)
        self.trace_v2 = declare("trace_v2", c_int, c_uint, c_void_p, c_void_p)
        self.autovacuum_pages = declare("autovacuum_pages", c_int, c_void_p, c_void_p, c_void_p)
        self.wal_autocheckpoint = declare("wal_autocheckpoint", c_int, c_int)
        self.set_last_insert_rowid = declare("set_last_insert_rowid", None, c_int64)
        self.create_function = declare(
            "create_function", c_int, c_char_p, c_int, c_int, c_void_p, c_void_p, c_void_p, c_void_p
        )
        self.db_status = declare("db_status", c_int, c_int, c_void_p, c_void_p, c_int)
        self.db_config = self.library.sqlite3_db_config
        self.db_config.argtypes = (c_void_p, c_int)  # The other arguments are variadic.
        prepare_type = CFUNCTYPE(c_int, c_void_p, c_char_p, c_int, c_void_p, c_void_p)
        self.prepare_v2 = prepare_type(("sqlite3_prepare_v2", self.library))

        # The first argument of these is a statement.
        self.column_count = declare("column_count", c_int)
        self.column_name = declare("column_name", c_char_p, c_int)
        self.column_decltype = declare("column_decltype", c_char_p, c_int)
        self.finalize = CFUNCTYPE(c_int, c_void_p)(("sqlite3_finalize", self.library))

        # The first argument of these is an SQL function's call context, or one of its argument values.
        self.context_db_handle = declare("context_db_handle", c_void_p)
        self.value_int64 = declare("value_int64", c_int64)
        self.value_text = declare("value_text", c_char_p)
        self.result_blob = declare("result_blob", None, c_char_p, c_int, c_void_p)
        self.result_int = declare("result_int", None, c_int)
        self.result_error = declare("result_error", None, c_char_p, c_int)
        self.result_error_code = declare("result_error_code", None, c_int)

    def declare(self, name: str, result: Any, *more_arguments: Any) -> Any:
        """Return the function `sqlite3_NAME`, whose first argument is a pointer."""
        return ctypes.PYFUNCTYPE(result, c_void_p, *more_arguments)((f"sqlite3_{name}", self.library))

    def read_status(self, db: int, counter: int) -> int:
        """Return the current value of one of the connection's SQLITE_DBSTATUS counters."""
        current = c_uint()
        highest = c_int()
        self.db_status(db, counter, ctypes.byref(current), ctypes.byref(highest), False)
        return current.value
