"""Python's sqlite3 on the engine's SQLite, for tests that compare the results of random statements.

The machine's SQLite is a different version, so sooner or later some random statement would give a different result.
"""

from __future__ import annotations

import ctypes
import functools
import importlib
import importlib.util
import shutil
import sys
import tempfile
from pathlib import Path
from types import ModuleType
from unittest import mock

import pytest

from dbaccessor.dqlite import library_file

# The name by which Python's extension module asks the loader for SQLite, and a replacement of the same length.
_SYSTEM_LIBRARY = b"libsqlite3.so.0\0"
_LIBRARY_BESIDE_IT = b"$ORIGIN/engine\0\0"
_SQLITE_DBCONFIG_FP_DIGITS = 1023
_REAL_DIGITS = 15


@functools.cache
def load() -> ModuleType:
    """Return a second `sqlite3`, with classes of its own. Skip the test if Python's SQLite cannot be replaced.

    Its library is a copy of the engine's file, which the hooks of this process's nodes do not affect. It does not see
    the locks of the first `sqlite3`, so the two must never have the same file open.
    """
    extension = Path(importlib.util.find_spec("_sqlite3").origin)
    if not extension.is_file() or _SYSTEM_LIBRARY not in extension.read_bytes():
        pytest.skip("this Python has its SQLite built in")
    with tempfile.TemporaryDirectory() as name:
        engine = shutil.copy(library_file.path(), Path(name, "engine"))
        _format_reals_as_the_leader_does(ctypes.CDLL(str(engine)))
        relinked = Path(name, extension.name)
        relinked.write_bytes(extension.read_bytes().replace(_SYSTEM_LIBRARY, _LIBRARY_BESIDE_IT))
        return _import_sqlite3_on(relinked)


def _import_sqlite3_on(extension: Path) -> ModuleType:
    with mock.patch.dict(sys.modules), mock.patch.object(sys, "path", [str(extension.parent), *sys.path]):
        for name in ("sqlite3", "sqlite3.dbapi2", "_sqlite3"):
            del sys.modules[name]
        return importlib.import_module("sqlite3")


@functools.cache  # The cache keeps the callback alive.
def _format_reals_as_the_leader_does(engine: ctypes.CDLL) -> object:
    """Give each new connection the same setting as engine/src/client_sql.c."""

    @ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p)
    def configure(connection: int) -> int:
        return engine.sqlite3_db_config(ctypes.c_void_p(connection), _SQLITE_DBCONFIG_FP_DIGITS, _REAL_DIGITS, None)

    engine.sqlite3_auto_extension(configure)
    return configure
