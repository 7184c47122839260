"""Lets SQLite ask for the parts of a wal-index in any order. Without this, libdqlite from 1.18.2 on aborts the process.

libdqlite aborts in `vfsMainFileShmMap` if the third part is requested before the second. A part covers about 4,000
frames, so one transaction of 32 MiB during a read is enough. We wrap `xShmMap` to request all earlier parts first,
through SQLite's public `sqlite3_auto_extension` and `sqlite3_io_methods`. The alternatives fail: many small
transactions during a long read defeat a size limit. Requesting the third part in advance leaves longer logs crashing,
and makes each write copy all parts.

This costs two Python calls per new connection, and one per further part. A distribution's libdqlite shares its SQLite
with Python's `sqlite3`, so opening a connection there also runs our code for a few microseconds. If a signal handler
raises just then, the exception is only printed.

Our callbacks run on the node's threads, which must first acquire the GIL. They keep the GIL while they call SQLite
(ctypes.PyDLL), because these calls are quick and never block.

Versions: from 1.18.2 on
Test: tests/functional/dbaccessor/dqlite/test_long_log.py
Remove when: the library maps the parts of a wal-index in any order. The other hooks then need their own entry point
"""

from __future__ import annotations

import ctypes
import os
from typing import Any, Final

import cffi

from dbaccessor.unpatched import quick_check, sqlite_hooks

_DECLARATIONS = """
typedef struct { int iVersion, szOsFile, mxPathname; void *pNext; const char *zName; } sqlite3_vfs;
typedef struct sqlite3_file sqlite3_file;
typedef struct {
    int iVersion;
    void *before[9];
    int (*xFileControl)(sqlite3_file *, int op, void *arg);
    void *after[2];
    int (*xShmMap)(sqlite3_file *, int part, int size, int extend, void **out);
    void *xShmLock;
    void *xShmBarrier;
    void *xShmUnmap;
} io_methods_2;
struct sqlite3_file { const io_methods_2 *pMethods; };

int sqlite3_auto_extension(int (*entry)(void *db, const char **error, const void *api));
int sqlite3_file_control(void *db, const char *name, int op, void *arg);
"""
_ENTRY: Final = "int (*)(void *, const char **, const void *)"
_SHM_MAP: Final = "int (*)(sqlite3_file *, int, int, int, void **)"
_CONTROL: Final = "int (*)(sqlite3_file *, int, void *)"

# `install` parses these types in advance, because cffi takes a lock when a type is first used. If another thread forked
# the process at that moment, the child would wait for this lock forever when it opens its first connection.
_SQLITE_TYPES: Final = ("uintptr_t", "sqlite3_vfs *", "sqlite3_file *", "io_methods_2 *", _ENTRY, _SHM_MAP, _CONTROL)

_OK: Final = 0
_IOERR: Final = 10
_IOERR_SHMMAP: Final = 5386
_PART_BYTES: Final = 32768
_FCNTL_FILE_POINTER: Final = 7
_FCNTL_PRAGMA: Final = 14
_FCNTL_COMMIT_PHASETWO: Final = 22
_FCNTL_VFS_POINTER: Final = 27
# The name of each node's VFS (SQLite's interface to files) begins with this.
_DQLITE: Final = b"dqlite-"


def install(path: str) -> str | None:
    """Wrap xShmMap on every connection that the libdqlite at `path` opens from now on, and attach the other hooks.

    Call this once per process, right after loading the library. If that is impossible, change nothing, and return the
    reason with its remedy.
    """
    if problem := _find_linking_problem(path):
        return problem
    sqlite = cffi.FFI()
    sqlite.cdef(_DECLARATIONS)
    for type_name in _SQLITE_TYPES:
        sqlite.typeof(type_name)
    # Load SQLite's functions through libdqlite, so that they belong to the copy of SQLite that libdqlite uses.
    functions: Any = sqlite.dlopen(path, os.RTLD_NOW | os.RTLD_NODELETE)
    file_control = ctypes.PyDLL(path).sqlite3_file_control
    file_control.argtypes = (ctypes.c_void_p, ctypes.c_char_p, ctypes.c_int, ctypes.c_void_p)
    hooks = sqlite_hooks.Hooks(path)
    check = quick_check.QuickCheck(path)
    # Our copy of each table of file methods, by the address of the original table.
    tables: dict[int, Any] = {}

    def read_pointer(kind: str, db: Any, op: int) -> Any:
        out = ctypes.c_void_p()
        file_control(int(sqlite.cast("uintptr_t", db)), None, op, ctypes.byref(out))
        return sqlite.cast(kind, out.value or 0)

    def on_open(db: Any, _error: Any, _api: Any) -> int:
        # SQLite calls this for a new connection, before its first statement. With a distribution's libdqlite, `on_open`
        # also gets the connections of Python's own sqlite3 module, and must leave them unchanged.
        vfs = read_pointer("sqlite3_vfs *", db, _FCNTL_VFS_POINTER)
        name: Any = sqlite.string(vfs.zName) if vfs else b""
        if name.startswith(_DQLITE):
            file = read_pointer("sqlite3_file *", db, _FCNTL_FILE_POINTER)
            address = int(sqlite.cast("uintptr_t", file.pMethods))
            if address not in tables:
                tables[address] = _wrap(sqlite, file.pMethods, check)
            file.pMethods = tables[address]
            connection = int(sqlite.cast("uintptr_t", db))
            check.note_opened(int(sqlite.cast("uintptr_t", file)), connection, name)
            return hooks.attach(connection)
        return _OK

    entry = sqlite.callback(_ENTRY, on_open, error=_OK)
    _keep_alive(entry)
    return None if (code := functions.sqlite3_auto_extension(entry)) == _OK else f"SQLite returned code {code}"


def _find_linking_problem(path: str) -> str | None:
    """Return why the hooks cannot reach the SQLite that libdqlite will use, or None.

    The hooks attach to the SQLite that libdqlite links against, but the linker prefers one in the global scope.
    """
    linked_address, global_address = (
        ctypes.cast(getattr(ctypes.CDLL(scope), "sqlite3_auto_extension", 0), ctypes.c_void_p).value
        for scope in (path, None)
    )
    if linked_address is None:
        return f"{path} does not expose its SQLite: use a libdqlite that is dynamically linked with SQLite"
    if global_address not in (None, linked_address):
        return (
            "another SQLite is in this process's global scope, and libdqlite would use that one: remove it from"
            " LD_PRELOAD, or do not load it with RTLD_GLOBAL"
        )
    return None


def _wrap(sqlite: Any, methods: Any, check: quick_check.QuickCheck) -> Any:
    """Return a copy of `methods` whose xShmMap accepts the parts in any order.

    From its first xShmMap to its first commit, a file also passes its pragmas to `check`. Doing so permanently would
    cost a Python call for each commit, and for each entry that a follower applies.
    """

    def address(pointer: Any) -> int:
        return int(sqlite.cast("uintptr_t", pointer))

    integer = ctypes.c_int
    void = ctypes.c_void_p
    original_map = ctypes.PYFUNCTYPE(integer, void, integer, integer, integer, void)(address(methods.xShmMap))
    original_control = ctypes.PYFUNCTYPE(integer, void, integer, void)(address(methods.xFileControl))

    def shm_map(file: Any, part: int, size: int, extend: int, out: Any) -> int:
        file.pMethods = checking_methods
        for part_index in range(part + 1):
            code: int = original_map(address(file), part_index, size, extend, address(out))
            # `out` is NULL if this part does not exist and must not be created. Then no later part exists either.
            if code != _OK or out[0] == sqlite.NULL:
                return code
        return _OK

    def first_part(file: Any) -> int:
        out = ctypes.c_void_p()
        original_map(address(file), 0, _PART_BYTES, False, ctypes.byref(out))
        return out.value or 0

    def control(file: Any, op: int, argument: Any) -> int:
        code = check.answer(address(file), address(argument), lambda: first_part(file)) if op == _FCNTL_PRAGMA else None
        if op == _FCNTL_COMMIT_PHASETWO:
            file.pMethods = plain_methods
        return int(original_control(address(file), op, address(argument))) if code is None else code

    on_map = sqlite.callback(_SHM_MAP, shm_map, error=_IOERR_SHMMAP)
    on_control = sqlite.callback(_CONTROL, control, error=_IOERR)
    plain_methods = sqlite.new("io_methods_2 *", methods[0])
    # The copy omits the methods of version 3. They are for memory-mapped database files, which Dqlite does not have.
    plain_methods.iVersion = 2
    plain_methods.xShmMap = on_map
    checking_methods = sqlite.new("io_methods_2 *", plain_methods[0])
    checking_methods.xFileControl = on_control
    _keep_alive(on_map, on_control, plain_methods, checking_methods)
    return plain_methods


def _keep_alive(*references: Any) -> None:
    """Never free these objects, not even when the interpreter exits: a running node may open connections then."""
    for reference in references:
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(reference))
