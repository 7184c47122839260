"""Extracts the committed transactions from the entries of a raft log. Every reader of their pages goes through here.

A large transaction consists of several entries, its parts. The rules for them are those of the node, in
engine/patches/0141-assemble-a-transaction-from-parts.patch.
"""

from __future__ import annotations

import contextlib
import mmap
import struct
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import IO, Final, NamedTuple

from dbaccessor.dqlite.raft import file_format
from dbaccessor.dqlite.raft.file_format import WORD
from dbaccessor.dqlite.workarounds.size_limits import PAGE_BYTES
from dbaccessor.sql import values

# An entry has pages if it is of the kind _COMMAND, and has the type _FRAMES in its first word.
_COMMAND: Final = 1
_FRAMES: Final = 2
_BARRIER: Final = 2  # A kind of entry that changes nothing.
_IGNORED_TYPES: Final = (1, 3, 4)  # Commands of old versions, which libdqlite skips.
_FORMAT: Final = 1  # The first byte of a command.
# These follow the database's name: the id of the transaction whose parts the leader is sending, the number of the part
# (0 for a whole transaction), whether the entry commits, the page count and the page size.
_HEAD: Final = struct.Struct("<QI?3xIH2x")
_MAX_HEAD_BYTES: Final = 4096  # Enough for any name that SQLite opens.


class Transaction(NamedTuple):
    """The number and the new content of each changed page. If a number is repeated, the last content counts."""

    database: str
    pages: list[tuple[int, memoryview]]


class MissingPart(ValueError):
    """The reader has not seen the preceding part of a transaction. It may continue with the next entry."""


class _Frames(NamedTuple):
    database: str
    split_id: int
    part: int
    is_commit: bool
    page_numbers: tuple[int, ...]
    content: memoryview


class Assembler:
    """Takes the entries of a log in their order, and keeps the pending parts in an anonymous file in `directory`.

    The transactions of a database for which `is_wanted` returns False are skipped. `before_write` is called with the
    size of each part before it is stored, and may raise an exception.
    """

    def __init__(
        self,
        directory: Path,
        is_wanted: Callable[[str], bool] = lambda _: True,
        before_write: Callable[[int], None] = lambda _: None,
    ) -> None:
        self._directory = directory
        self._is_wanted = is_wanted
        self._before_write = before_write
        self._split_id = 0
        self._part_count = 0
        self._page_numbers: list[int] = []
        self._file: IO[bytes] | None = None

    def add(self, kind: int, entry: bytes | memoryview) -> Transaction | None:
        """Return the transaction that this entry commits, if any. Raises OSError, and ValueError for a bad entry."""
        frames = _decode(kind, memoryview(entry))
        if frames is None:
            return None
        if frames.split_id != self._split_id:
            self.close()
        if not self._is_wanted(frames.database):
            return None
        if frames.part == 0:
            return _to_transaction(frames.database, frames.page_numbers, frames.content)
        file = self._store(frames)
        if not frames.is_commit:
            return None
        file.flush()
        # The mapping keeps the content until the caller has dropped the pages.
        content = memoryview(mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ))
        transaction = _to_transaction(frames.database, tuple(self._page_numbers), content)
        self.close()
        return transaction

    def close(self) -> None:
        """Discard the pending parts. The assembler can be used again."""
        file = self._file
        self._file = None
        self._split_id = 0
        self._part_count = 0
        self._page_numbers = []
        if file is not None:
            with contextlib.suppress(OSError):  # After a failed write, this tries to flush the buffer again.
                file.close()

    def _store(self, frames: _Frames) -> IO[bytes]:
        if frames.part != self._part_count + 1:
            raise MissingPart(f"the log lacks part {self._part_count + 1} of a transaction in {frames.database}")
        self._before_write(len(frames.content))
        if self._file is None:
            self._file = tempfile.TemporaryFile(dir=self._directory)  # noqa: SIM115  # `close` closes it.
        self._file.write(frames.content)
        self._split_id = frames.split_id
        self._part_count = frames.part
        self._page_numbers += frames.page_numbers
        return self._file


def _to_transaction(database: str, page_numbers: tuple[int, ...], content: memoryview) -> Transaction:
    starts = range(0, len(content), PAGE_BYTES)
    return Transaction(
        database, [(number, content[at : at + PAGE_BYTES]) for number, at in zip(page_numbers, starts, strict=True)]
    )


def _decode(kind: int, entry: memoryview) -> _Frames | None:
    """Return None for an entry that changes no database. Raises ValueError if its format is not recognized."""
    if kind == _BARRIER or (kind == file_format.CHANGE and bytes(entry[:1]) == file_format.MEMBERS_VERSION):
        return None
    if kind == _COMMAND and len(entry) >= WORD.size and entry[0] == _FORMAT:
        if entry[1] in _IGNORED_TYPES:
            return None
        if entry[1] == _FRAMES and (frames := _decode_frames(entry)) is not None:
            return frames
    raise ValueError("an entry of the raft log has an unknown format: if a later version wrote it, use that version")


def _decode_frames(entry: memoryview) -> _Frames | None:
    head = bytes(entry[:_MAX_HEAD_BYTES])
    database, offset = values.text_at(head, WORD.size)
    numbers_at = values.within(head, offset + _HEAD.size)
    split_id, part, is_commit, count, page_bytes = _HEAD.unpack_from(head, offset)
    content_at = numbers_at + count * WORD.size
    if page_bytes != PAGE_BYTES or len(entry) != content_at + count * PAGE_BYTES or not (is_commit or part):
        return None
    page_numbers = struct.unpack_from(f"<{count}Q", entry, numbers_at)
    return _Frames(database, split_id, part, is_commit, page_numbers, entry[content_at:])
