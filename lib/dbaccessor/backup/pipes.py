"""Supports streams in place of a backup file: `-`, /dev/stdout, /dev/fd/N, a FIFO or a device.

The data always passes through a temporary file, so that only a verified backup is sent, and a restore only begins once
the whole backup has arrived.
"""

from __future__ import annotations

import contextlib
import os
import select
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from dbaccessor.backup import archive, progress
from dbaccessor.backup.archive import BadArchive

_DASH: Final = Path("-")
_CHUNK_BYTES: Final = 1 << 20
_MAX_LINKS: Final = 40


def is_stream(path: Path) -> bool:
    """Return whether `path` names something that must not be replaced, and may be readable only once."""
    if path == _DASH or _descriptor_of(path) is not None:
        return True
    return path.exists() and not (path.is_file() or path.is_dir())


def input_name(path: Path) -> str:
    return "stdin" if path == _DASH else str(path)


def output_name(path: Path) -> str:
    return "stdout" if path == _DASH else str(path)


def destination(path: Path) -> Path:
    """Return the file that output to `path` ends up in, such as the one to which the shell has redirected stdout."""
    return Path(os.path.realpath("/proc/self/fd/1" if path == _DASH else path)) if is_stream(path) else path


@contextlib.contextmanager
def writing(path: Path) -> Iterator[Path]:
    """Yield the file to write: `path`, or for a stream a file that is sent when the block ends. Raises OSError."""
    if not is_stream(path):
        yield path
        return
    name = output_name(path)
    # Open the stream first, so that a FIFO's reader sees EOF even after a failure.
    with _open_stream(path, name, os.O_WRONLY) as stream, archive.scratch_folder() as folder:
        file = Path(folder) / "output"
        yield file
        size = file.stat().st_size
        try:
            with file.open("rb") as source, progress.on_terminal("sending") as indicator:
                _copy(source.fileno(), stream, lambda copied_bytes: indicator.set("sending", copied_bytes, size))
                if stat.S_ISREG(os.fstat(stream).st_mode):
                    os.fsync(stream)
        except OSError as error:
            cause = "the reader closed the pipe" if isinstance(error, BrokenPipeError) else error.strerror
            raise OSError(f"the output to {name} is incomplete, so do not use it: {cause}") from error


@contextlib.contextmanager
def reading(path: Path) -> Iterator[Path]:
    """Yield the backup as a file: `path`, or a complete copy of a stream. Raises OSError or BadArchive."""
    if not is_stream(path):
        yield path
        return
    name = input_name(path)
    with _open_stream(path, name, os.O_RDONLY) as stream, archive.scratch_folder() as folder:
        file = Path(folder) / "input"
        # The sender may first prompt for a password on the terminal, and the progress line would erase the prompt.
        select.select([stream], [], [])
        try:
            with file.open("wb") as target, progress.on_terminal("receiving") as indicator:
                _copy(stream, target.fileno(), lambda copied_bytes: indicator.set("receiving", copied_bytes))
                archive.unpack(file, None)
        except OSError as error:
            temp_dir = Path(folder).parent
            raise OSError(f"{name} cannot be copied to {temp_dir} (TMPDIR): {error.strerror or error}") from error
        except BadArchive as error:
            raise BadArchive(str(error).replace(str(file), name)) from error
        yield file


@contextlib.contextmanager
def _open_stream(path: Path, name: str, mode: int) -> Iterator[int]:
    standard_fd = 0 if mode == os.O_RDONLY else 1
    inherited = standard_fd if path == _DASH else _descriptor_of(path)
    try:
        # Opening /dev/stdout by its name would fail for a socket, and for another user's pipe under sudo.
        stream = os.open(path, mode | os.O_NOCTTY) if inherited is None else os.dup(inherited)
    except OSError as error:
        raise OSError(f"{name} cannot be opened: {error.strerror}") from error
    try:
        if os.isatty(stream):
            raise OSError(f"{name} is a terminal: use a pipe or a file, and run ssh or kubectl exec without -t")
        if stat.S_ISBLK(os.fstat(stream).st_mode):
            raise OSError(f"{name} is a disk device: mount it and specify a file on it")
        yield stream
    finally:
        os.close(stream)


def _descriptor_of(path: Path) -> int | None:
    """Return the file descriptor that `path` resolves to, such as 1 for /dev/stdout. It may refer to a regular file."""
    descriptors = os.path.realpath("/proc/self/fd")
    for _ in range(_MAX_LINKS):
        if path.name.isdecimal() and os.path.realpath(path.parent) == descriptors:
            return int(path.name)
        if not path.is_symlink():
            break
        path = path.parent / path.readlink()
    return None


def _copy(source: int, target: int, on_copied: Callable[[int], None]) -> None:
    """Copy all bytes, waiting until each side is ready, because an inherited descriptor may be non-blocking."""
    copied_bytes = 0
    while True:
        select.select([source], [], [])
        if not (chunk := memoryview(os.read(source, _CHUNK_BYTES))):
            return
        copied_bytes += len(chunk)
        while chunk:
            select.select([], [target], [])
            chunk = chunk[os.write(target, chunk) :]
        on_copied(copied_bytes)
