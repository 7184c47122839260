"""Writes a backup to a temporary file, which replaces the destination only once it has been verified."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from dbaccessor.backup import checking, earlier_file
from dbaccessor.backup.archive import Manifest
from dbaccessor.support import files


class NewFile:
    """A backup that is being written. Its methods block, and raise OSError."""

    def __init__(self, out: IO[bytes], destination: Path) -> None:
        self._out = out
        self._destination = destination

    def append(self, part: bytes) -> int:
        """Add `part`, and return the size of the file."""
        self._out.write(part)
        self._out.flush()
        files.begin_writing(self._out.fileno())
        return self._out.tell()

    def finish(self) -> Manifest:
        """Sync and verify the backup, and move another cluster's backup out of its way. Also raises BadArchive."""
        os.fsync(self._out.fileno())
        manifest = checking.check(Path(self._out.name), self._destination.parent)
        earlier_file.keep_if_of_another_cluster(self._destination, manifest)
        return manifest


@contextlib.contextmanager
def replacing(destination: Path) -> Iterator[NewFile]:
    """Yield the file that replaces `destination` when the block ends. Call its `finish` last. Raises OSError."""
    earlier_file.refuse_database(destination)
    with files.replacing(destination) as out:
        yield NewFile(out, destination)
