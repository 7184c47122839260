"""Converts a raft log to SQLite files by extracting the snapshot's databases and replaying later transactions.

The backup first commits a marker transaction, and `write_marked` stops there. All databases are therefore consistent
with each other, and contain everything that was committed before the marker transaction began.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import sqlite3
import struct
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

from dbaccessor import errors
from dbaccessor.backup.log_transactions import Assembler, MissingPart, Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite.raft import file_format, snapshot_file
from dbaccessor.dqlite.raft.file_format import WORD, Listing

_FORMAT: Final = 1  # The first word of a snapshot.
# The offsets of the page count and the application id in a database's first page.
_PAGE_COUNT: Final = slice(28, 32)
_APPLICATION_ID: Final = slice(68, 72)
_PART_BYTES: Final = 1 << 20


@dataclass(frozen=True)
class Content:
    """The database files by name, and the index of the last raft entry that was applied to them."""

    databases: dict[str, Path]
    index: int


class MarkMissing(errors.NotReady):
    """The copied log lacks the marker, for example because a later snapshot replaced it. Retry with a new marker."""


def write_marked(directory: Path, into: Path, mark: int) -> Content:
    """Replay the raft log in `directory` into one SQLite file for each database. The log is only read.

    Stop at the transaction that set the controller database's application id to `mark`. Raises NotReady if the log does
    not contain this transaction, ValueError if the log is damaged, and OSError.
    """
    listing = Listing.of(directory)
    _, snapshot_index, _, snapshot = listing.snapshot
    databases = write_snapshot(directory / snapshot, into) if snapshot else {}
    with contextlib.ExitStack() as stack:
        open_files = {name: stack.enter_context(path.open("r+b")) for name, path in databases.items()}
        assembler = stack.enter_context(contextlib.closing(Assembler(into)))
        for index, kind, entry in _entries(directory, listing):
            if index <= snapshot_index or (transaction := assembler.add(kind, entry)) is None:
                continue
            name, pages = transaction
            if name not in open_files:
                databases[name] = into / f"{len(databases)}.sqlite"
                open_files[name] = stack.enter_context(databases[name].open("w+b"))
            for number, page in pages:
                open_files[name].seek((number - 1) * len(page))
                open_files[name].write(page)
                if number == 1 and name == CONTROLLER and int.from_bytes(page[_APPLICATION_ID]) == mark:
                    for file in open_files.values():
                        truncate(file, len(page))
                    return Content(databases, index)
    raise MarkMissing("the copied log is incomplete because too much was written during the copy: try again")


def write_newest(
    directory: Path, into: Path, only: str | None = None, without: Collection[str] = ()
) -> dict[str, Path]:
    """Write the databases as of the end of the log to the directory `into`, and return their files by name.

    `only` selects a single database, and `without` excludes some. The last entries may be uncommitted, so the result is
    not a valid backup. Raises OSError and ValueError.
    """
    listing = Listing.of(directory)
    _, snapshot_index, _, snapshot = listing.snapshot
    databases = write_snapshot(directory / snapshot, into, only, without) if snapshot else {}
    # Replaying entries that are already in the snapshot is harmless, because all later ones are replayed too.
    segments = [segment for _, last, segment in listing.closed if last > snapshot_index]
    segments += [segment for _, segment in listing.opened]
    with contextlib.closing(Assembler(into, lambda name: only in (None, name) and name not in without)) as assembler:
        for segment in segments:
            for name, pages in _intact_transactions(directory / segment, assembler):
                path = databases.setdefault(name, into / f"new-{len(databases)}.sqlite")
                path.touch()
                with path.open("r+b") as file:
                    for number, page in pages:
                        os.pwrite(file.fileno(), page, (number - 1) * len(page))
    return databases


def _intact_transactions(segment: Path, assembler: Assembler) -> Iterator[Transaction]:
    """Yield the transactions that commit in a segment, up to a batch that is torn or damaged."""
    with segment.open("rb", buffering=0) as file:
        fd = file.fileno()
        for batch in itertools.takewhile(lambda batch: batch.is_whole(fd), file_format.batches(fd)):
            for _, kind, size, offset in batch.entries:
                try:
                    transaction = assembler.add(kind, os.pread(fd, size, offset))
                except MissingPart:  # The snapshot has that transaction, or its earlier parts are damaged.
                    continue
                if transaction is not None:
                    yield transaction


def write_snapshot(path: Path, into: Path, only: str | None = None, without: Collection[str] = ()) -> dict[str, Path]:
    """Write the snapshot's databases to a directory and return their files by name. Raises OSError and ValueError."""
    state = _Reader(snapshot_file.decompressed(path))
    databases = {}
    version, count = state.words(2)
    if version != _FORMAT:
        raise ValueError(f"{path.name} has unknown format version {version}")
    for number in range(count):
        name = state.text()
        size, log_size = state.words(2)
        if only not in (None, name) or name in without:
            state.copy(size + log_size, Path(os.devnull))
            continue
        databases[name] = file = into / f"{number}.sqlite"
        state.copy(size, file)
        if log_size:  # Only snapshots of libdqlite 1.18.1 contain a write-ahead log. Merge it into the database.
            state.copy(log_size, file.with_name(f"{file.name}-wal"))
            with contextlib.closing(sqlite3.connect(file)) as database:
                database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        if only is not None:
            break
    return databases


class _Reader:
    """Reads values from a decompressed snapshot, which arrives in `parts`. Raises ValueError if it ends too early."""

    def __init__(self, parts: Iterator[bytes]) -> None:
        self._parts = parts
        self._rest = b""

    def take(self, size: int) -> bytes:
        while len(self._rest) < size:
            if (part := next(self._parts, None)) is None:
                raise ValueError("a snapshot is truncated")
            self._rest += part
        data = self._rest[:size]
        self._rest = self._rest[size:]
        return data

    def words(self, count: int) -> tuple[int, ...]:
        return struct.unpack(f"<{count}Q", self.take(count * WORD.size))

    def text(self) -> str:
        data = b""
        while not data.endswith(b"\0"):
            data += WORD.pack(*self.words(1))
        return data.rstrip(b"\0").decode()

    def copy(self, size: int, path: Path) -> None:
        with path.open("wb") as file:
            while size:
                # Take only what is buffered, because `take` copies the bytes if it has to join or split parts.
                size -= file.write(self.take(min(size, len(self._rest) or _PART_BYTES)))


def _entries(directory: Path, listing: Listing) -> Iterator[tuple[int, int, bytes]]:
    """Yield the index, the kind and the content of each entry. Reads only closed segments."""
    for index, _, name in listing.closed:
        with (directory / name).open("rb", buffering=0) as file:
            for batch in file_format.batches(file.fileno()):
                for _, kind, size, offset in batch.entries:
                    yield index, kind, os.pread(file.fileno(), size, offset)
                    index += 1


def truncate(file: IO[bytes], page_size: int) -> None:
    """Truncate the file to the page count in its header, dropping the pages that transactions have freed."""
    file.seek(0)
    if count := int.from_bytes(file.read(_PAGE_COUNT.stop)[_PAGE_COUNT]):
        file.truncate(count * page_size)
