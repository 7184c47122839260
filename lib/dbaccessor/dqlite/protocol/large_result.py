"""Spools a large query result to a temporary file, so that it does not exhaust the program's memory.

Rows cannot be streamed to the caller, because the query can still fail, and is unconfirmed, until the last row has
arrived. A slow caller would also hold the query's read lock, which blocks checkpoints.
"""

from __future__ import annotations

import functools
import itertools
import os
import pickle
import shutil
import tempfile
import weakref
from collections.abc import Iterator
from typing import IO, Any

from dbaccessor import errors
from dbaccessor.sql.rows import Rows
from dbaccessor.support import interruptions

type Part = tuple[tuple[Any, ...], ...]

# How much of a result stays in memory, measured on the wire. The Python objects are several times larger.
MEMORY_BYTES = 8 << 20
# A member may share the disk. With less free space than this, or without a temporary directory, rows stay in memory.
_MIN_FREE_BYTES = 2 << 30


class Spool:
    """Stores the parts of one result: the first `memory_bytes` in memory, and the rest in a temporary file.

    The file is anonymous. It is closed by `clear`, or when this object is garbage-collected.
    """

    def __init__(self, memory_bytes: int = 0) -> None:
        self._memory_bytes = memory_bytes
        self._total_bytes = 0
        self._in_memory: list[bytes] = []
        self._sizes_in_file: list[int] = []
        self._file: IO[bytes] | None = None

    def add(self, part: Part) -> None:
        """Append a part. Raises Refused, after which the earlier parts remain readable but no more may be added."""
        data = pickle.dumps(part)
        self._total_bytes += len(data)
        if self._total_bytes <= self._memory_bytes:
            self._in_memory.append(data)
            return
        try:
            self._write(data)
        except OSError as error:  # A connection would mistake this for its own failure and retry the query.
            interruptions.reraise_if_from_signal(error)
            directory = tempfile.tempdir or "TMPDIR"  # `gettempdir` fails if there is none.
            raise errors.Refused(f"cannot store the result in {directory}: {error.strerror}") from error
        self._sizes_in_file.append(len(data))

    def read(self) -> Iterator[Part]:
        """Yield all parts. Each call returns an independent iterator."""
        yield from map(pickle.loads, self._in_memory)
        offset = 0
        for size in self._sizes_in_file:
            assert self._file is not None
            yield pickle.loads(os.pread(self._file.fileno(), size, offset))
            offset += size

    def clear(self) -> None:
        self._total_bytes = 0
        self._in_memory.clear()
        self._sizes_in_file.clear()
        if self._file is not None:
            self._file.close()
            self._file = None

    def _write(self, data: bytes) -> None:
        if self._file is None:
            self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115
            weakref.finalize(self, self._file.close)
        while data:
            data = data[self._file.write(data) :]


class LargeRows(Rows):
    """A result whose later parts are in a file. `parts` reads them one by one, and `rows` all at once."""

    collector: Collector

    def __init__(self, columns: tuple[str, ...], collector: Collector) -> None:
        vars(self).update(columns=columns, collector=collector)

    @property
    def parts(self) -> Iterator[Part]:
        return self.collector.read()

    @functools.cached_property
    def rows(self) -> Part:
        return tuple(itertools.chain.from_iterable(self.parts))


class Collector:
    """Collects the result of a blocking query. A large one goes to a Spool, as long as the disk has room."""

    def __init__(self) -> None:
        self._first: list[Part] = []
        self._spool: Spool | None = None
        self._last: list[Part] = []  # The first part that did not fit on disk, and all later ones.

    def add(self, part: Part, received_bytes: int) -> None:
        """Append a part. `received_bytes` is the size of the result so far."""
        if received_bytes <= MEMORY_BYTES:
            self._first.append(part)
        elif self._last or not self._store(part):
            self._last.append(part)

    def result(self, columns: tuple[str, ...]) -> Rows:
        if self._spool is not None:
            return LargeRows(columns, self)
        return Rows(columns, tuple(itertools.chain(*self._first, *self._last)))

    def read(self) -> Iterator[Part]:
        yield from self._first
        if self._spool is not None:
            yield from self._spool.read()
        yield from self._last

    def _store(self, part: Part) -> bool:
        """Add the part to the spool. Return False if there is no room."""
        try:
            if shutil.disk_usage(tempfile.gettempdir()).free <= _MIN_FREE_BYTES:
                return False
            self._spool = self._spool or Spool()
            self._spool.add(part)
        except (OSError, errors.Refused) as error:
            interruptions.reraise_if_from_signal(error)
            return False
        return True
