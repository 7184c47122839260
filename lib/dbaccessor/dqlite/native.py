"""Loads the engine, which is our build of libdqlite, and declares its functions.

cffi's ABI mode needs no compiler. Every call releases the GIL.
"""

from __future__ import annotations

import functools
import os
from pathlib import Path
from typing import Any

import cffi

from dbaccessor import errors
from dbaccessor.dqlite import engine_guards, library_file

# Enlarge libuv's thread pool. Each running query and each attempt to reach a member holds a thread, and raft's disk
# writes need one too. The default is 4 threads. libuv reads this variable when it first uses the pool.
_POOL_VARIABLE = "UV_THREADPOOL_SIZE"
_POOL_SIZE = "64"

# Keep the library loaded: Python would unload it at exit, while libuv's threads may still be running its code.
_NEVER_UNLOAD = os.RTLD_NOW | os.RTLD_NODELETE

_DECLARATIONS = """
typedef unsigned long long dqlite_node_id;
typedef struct dqlite_node dqlite_node;
typedef struct { uint64_t size; uint64_t id; uint64_t address; uint64_t dqlite_role; } dqlite_node_info_ext;

int dqlite_version_number(void);
int sqlite3_libversion_number(void);
uint64_t dbaccessor_commit_index(dqlite_node *n);
uint64_t dbaccessor_stored_index(dqlite_node *n);
uint64_t dbaccessor_last_index(dqlite_node *n);
void dbaccessor_pace_snapshots(dqlite_node *n, unsigned threshold, unsigned trailing);
bool dbaccessor_is_taking_snapshot(dqlite_node *n);
void dbaccessor_set_split_pages(dqlite_node *n, uint32_t pages);
bool dbaccessor_has_read_parts(dqlite_node *n);

const char *dbaccessor_disk_failure(dqlite_node *n);
bool dbaccessor_raft_has_stopped(dqlite_node *n);
void dbaccessor_limit_crash_report(int number, const char *last_message);

int dqlite_node_create(dqlite_node_id id, const char *address, const char *data_dir, dqlite_node **n);
void dqlite_node_destroy(dqlite_node *n);
const char *dqlite_node_errmsg(dqlite_node *n);

int dqlite_node_set_bind_address(dqlite_node *n, const char *address);
int dqlite_node_set_connect_func(dqlite_node *n, int (*f)(void *arg, const char *address, int *fd), void *arg);
int dqlite_node_set_network_latency_ms(dqlite_node *n, unsigned milliseconds);
int dqlite_node_set_snapshot_params(dqlite_node *n, unsigned threshold, unsigned trailing);
int dqlite_node_set_busy_timeout(dqlite_node *n, unsigned msecs);
int dqlite_node_set_auto_recovery(dqlite_node *n, bool enabled);

int dqlite_node_start(dqlite_node *n);
int dqlite_node_stop(dqlite_node *n);

int dqlite_node_recover_ext(dqlite_node *n, dqlite_node_info_ext infos[], int n_info);
int dqlite_node_describe_last_entry(dqlite_node *n, uint64_t *last_entry_index, uint64_t *last_entry_term);

typedef struct LZ4F_dctx_s LZ4F_dctx;
size_t LZ4F_createDecompressionContext(LZ4F_dctx **context, unsigned version);
size_t LZ4F_freeDecompressionContext(LZ4F_dctx *context);
size_t LZ4F_decompress(LZ4F_dctx *context, void *out, size_t *out_size, const void *in, size_t *in_size, const void *);
unsigned LZ4F_isError(size_t code);

typedef struct LZ4F_cctx_s LZ4F_cctx;
typedef struct { int block_size, linked, checksum, kind; uint64_t content_size; unsigned others[8]; } LZ4F_preferences;
size_t LZ4F_createCompressionContext(LZ4F_cctx **context, unsigned version);
size_t LZ4F_freeCompressionContext(LZ4F_cctx *context);
size_t LZ4F_compressBound(size_t in_size, const LZ4F_preferences *preferences);
size_t LZ4F_compressBegin(LZ4F_cctx *context, void *out, size_t out_size, const LZ4F_preferences *preferences);
size_t LZ4F_compressUpdate(LZ4F_cctx *context, void *out, size_t out_size, const void *in, size_t size, const void *);
size_t LZ4F_compressEnd(LZ4F_cctx *context, void *out, size_t out_size, const void *);
"""


class Library:
    """The loaded engine at `path`, and its guards. `ffi` and `c` are the cffi objects."""

    def __init__(self, path: str, ffi: Any, c: Any) -> None:
        self.ffi = ffi
        self.c = c
        number = int(c.dqlite_version_number())
        self.version = f"{number // 10000}.{number // 100 % 100}.{number % 100}"
        self.guards = engine_guards.EngineGuards(path, ffi, c)

    @property
    def sqlite_version(self) -> str:
        number = int(self.c.sqlite3_libversion_number())
        return f"{number // 1_000_000}.{number // 1000 % 1000}.{number % 1000}"


@functools.cache
def load() -> Library:
    """Load the engine once for this process. Raises LibraryTooOld, with the remedy, for any other library or none."""
    os.environ.setdefault(_POOL_VARIABLE, _POOL_SIZE)
    path = library_file.path()
    ffi = cffi.FFI()
    ffi.cdef(_DECLARATIONS + engine_guards.DECLARATIONS)
    try:
        c: Any = ffi.dlopen(path, _NEVER_UNLOAD)
    except OSError as error:
        cause = error if Path(path).exists() else "no such file"  # cffi's message repeats the path three times.
        raise errors.LibraryTooOld(f"the engine {path} cannot be loaded: {cause}. {library_file.remedy()}") from error
    if not all(hasattr(c, function) for function in dir(c)):
        raise errors.LibraryTooOld(
            f"{path} is not the engine of this version of dbaccessor, and no other libdqlite is supported."
            f" {library_file.remedy()}"
        )
    return Library(path, ffi, c)
