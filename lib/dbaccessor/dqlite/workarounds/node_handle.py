"""Creates libdqlite node objects, after checking for conditions that would make the library crash or leak.

Versions: seen with 1.18.7
Test: tests/unit/dbaccessor/dqlite/test_node.py
Remove when: a failed `dqlite_node_create` leaves the process intact, and unlocks the directory
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite import native

MAX_ID: Final = 2**63 - 1
_LOCK_FILE = "dqlite-lock"
# The library creates a file of this size in the directory before it reads anything there.
_PROBE_BYTES = 4096
# A node needs eight descriptors to start, and some more for each member.
_DESCRIPTORS = 32


def create(library: native.Library, dqlite_id: int, name: str, directory: Path) -> Any:
    """Return a new handle, which the caller must destroy.

    Auto-recovery is off, because it deletes a corrupt segment, and the node would then vote with a shortened log.
    Raises NotReady if the library fails: the library has not read the data yet, so the data is not the cause.
    """
    if not 0 < dqlite_id <= MAX_ID:
        raise errors.Refused(f"{dqlite_id} is not a valid node id")
    _check_disk_space(directory)
    _check_descriptors()
    out = library.ffi.new("dqlite_node **")
    code = library.c.dqlite_node_create(dqlite_id, name.encode(), os.fsencode(directory), out)
    handle = out[0]
    try:
        check(library, handle, f"creating {name} in {directory}", code, passes=True)
        code = library.c.dqlite_node_set_auto_recovery(handle, False)
        check(library, handle, f"disabling auto-recovery for {name}", code)
    except BaseException:
        library.c.dqlite_node_destroy(handle)
        raise
    return handle


def _check_disk_space(directory: Path) -> None:
    """Raise NotReady if no file can be created in `directory`. The library would fail too."""
    try:
        with tempfile.TemporaryFile(dir=directory) as file:
            os.posix_fallocate(file.fileno(), 0, _PROBE_BYTES)
    except OSError as error:
        raise errors.NotReady(f"cannot create a file in {directory}: {error.strerror or error}") from error


def _check_descriptors() -> None:
    """Raise NotReady if too few file descriptors are free.

    If libdqlite 1.18.7 runs out of them, it crashes (SIGSEGV), or keeps its address in use until the process ends.
    """
    with contextlib.ExitStack() as stack:
        try:
            for _ in range(_DESCRIPTORS):
                stack.enter_context(Path(os.devnull).open("rb"))
        except OSError as error:
            raise errors.NotReady(
                f"fewer than {_DESCRIPTORS} file descriptors are available: {error.strerror}"
            ) from error


def check(library: native.Library, handle: Any, operation: str, code: int, *, passes: bool = False) -> None:
    """Raise the library's error if `code` is not 0. `passes` marks the failure as temporary."""
    if code != 0:
        raise errors.from_library(operation, int(code), message(library, handle), passes=passes)


def message(library: native.Library, handle: Any) -> str:
    text: bytes = library.ffi.string(library.c.dqlite_node_errmsg(handle))
    return text.decode("utf-8", "replace")


@contextlib.contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Hold the library's own lock on the directory. Raises NotReady if another node holds it."""
    try:
        lock = os.fdopen(os.open(directory / _LOCK_FILE, os.O_RDWR | os.O_CREAT, 0o600))
    except OSError as error:
        raise errors.NotReady(f"{directory} cannot be used as a data directory: {error}") from error
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise errors.NotReady(f"another node is using {directory}") from error
        yield
