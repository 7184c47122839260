"""Replaces files atomically and durably: a reader sees either the old or the new content, even after a power loss."""

from __future__ import annotations

import contextlib
import os
import secrets
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import IO


def holds(path: Path, content: bytes, *, mode: int = 0o600) -> bool:
    """Return whether the file already has this content and mode."""
    try:
        return stat.S_IMODE(path.stat().st_mode) == mode and path.read_bytes() == content
    except FileNotFoundError:
        return False


def stamp(path: Path) -> tuple[int, ...]:
    """Return a value that changes when the file is replaced, written or given another mode; () if there is no file."""
    try:
        status = path.stat()
    except OSError:
        return ()
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def replace(path: Path, content: bytes, *, mode: int = 0o600) -> bool:
    """Replace the content and the mode of `path`. Return whether anything changed. Raises OSError.

    After an error, the file has its old content, or its new content if only the directory sync failed.
    """
    if holds(path, content, mode=mode):
        return False
    with replacing(path, mode=mode) as file:
        file.write(content)
    return True


@contextlib.contextmanager
def replacing(path: Path, *, mode: int = 0o600, temporary: Path | None = None) -> Iterator[IO[bytes]]:
    """Yield a new file, which replaces `path` when the block ends. After an error, the new file is deleted.

    A caller that holds a lock may pass a fixed `temporary` path, so that a killed process's leftover file is replaced.
    """
    if temporary is None:
        temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    temporary.unlink(missing_ok=True)
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            yield file
            file.flush()
            os.fchmod(file.fileno(), mode)
            os.fsync(file.fileno())
        temporary.rename(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync(path.parent)


def sync(path: Path) -> None:
    """Flush a file's content, or a directory's entries, to disk."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def begin_writing(descriptor: int) -> None:
    """Start writing a file's data to disk, without waiting for it to finish.

    If the kernel only writes a large file when it is synced, all other writes to that disk stall for seconds.
    """
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
