"""The steps that `dbaccessor backup` and `hactl backup` share. They differ only in where the data comes from."""

from __future__ import annotations

import contextlib
import errno
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

from dbaccessor import errors
from dbaccessor.backup import checking, pipes, progress
from dbaccessor.backup.archive import Manifest
from dbaccessor.cli import interrupts
from dbaccessor.support import files


@contextlib.contextmanager
def writing(file: Path) -> Iterator[Path]:
    """Wrap `pipes.writing`, so that Ctrl-C and SIGTERM delete the temporary files and report the state of `file`."""
    if pipes.is_stream(file):
        interrupts.describe(lambda: "the output may be incomplete, so do not use it")
    else:
        before = files.stamp(file)
        interrupts.describe(lambda: _describe_change(file, before))
    with interrupts.including_sigterm(), pipes.writing(file) as path:
        yield path


def _describe_change(file: Path, before: tuple[int, ...]) -> str:
    after = files.stamp(file)
    if after == before:
        return interrupts.UNCHANGED
    return f"{file} was written" if after else f"no backup was made, and the earlier {file} has been renamed"


@contextlib.contextmanager
def refusing_full_disk(file: Path) -> Iterator[None]:
    """Raise Refused if the disk fills up while the block writes and verifies a backup in `file`."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        remedy = "the backup needs twice its own size in free space, so that it can be verified"
        raise errors.Refused(
            f"no backup was made because the disk that holds {file.parent} is full: {remedy}"
        ) from error


def check(file: Path) -> Manifest:
    """Verify the backup in a file or a stream. Raises BadArchive or OSError."""
    with interrupts.including_sigterm(), pipes.reading(file) as path, progress.on_terminal("checking the backup"):
        return checking.check(path)


def message_stream(file: Path) -> TextIO:
    """Return where to print messages about the output. For a stream, which may be stdout, that is stderr."""
    return sys.stderr if pipes.is_stream(file) else sys.stdout
