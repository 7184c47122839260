"""Keeps a large result of the leader in a temporary file, so that it does not fill the program's memory.

A cursor cannot take the rows as they arrive: until the last one, the query can still fail, and it is not confirmed.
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

from dbaccessor.sql.rows import Rows
from dbaccessor.support import interruptions

Part = tuple[tuple[Any, ...], ...]

# So much of a result, as it is on the wire, stays in memory. Python's objects take several times as much.
MEMORY_BYTES = 8 << 20
# A member may need the same disk. Below this, and without a temporary directory, the rows stay in memory.
_MIN_FREE_BYTES = 2 << 30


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
    """Takes the parts of one result. The file has no name, and is closed when this object is dropped."""

    def __init__(self) -> None:
        self._parts: list[Part | range] = []  # A range is a place in the file.
        self._file: IO[bytes] | None = None
        self._file_bytes = 0
        self._has_room = True

    def add(self, part: Part, received_bytes: int) -> None:
        """`received_bytes` is the size of the result so far."""
        place = self._store(part) if received_bytes > MEMORY_BYTES and self._has_room else None
        self._parts.append(place or part)

    def result(self, columns: tuple[str, ...]) -> Rows:
        if self._file_bytes:
            return LargeRows(columns, self)
        return Rows(columns, tuple(itertools.chain.from_iterable(self.read())))

    def read(self) -> Iterator[Part]:
        for part in self._parts:
            if isinstance(part, range):
                assert self._file is not None
                yield pickle.loads(os.pread(self._file.fileno(), len(part), part.start))
            else:
                yield part

    def _store(self, part: Part) -> range | None:
        data = pickle.dumps(part)
        try:
            if self._file is None:
                self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115
                weakref.finalize(self, self._file.close)
            is_free = shutil.disk_usage(tempfile.gettempdir()).free > _MIN_FREE_BYTES
            self._has_room = is_free and self._file.write(data) == len(data)
        except OSError as error:
            interruptions.pass_on(error)
            self._has_room = False
        if not self._has_room:
            return None
        self._file_bytes += len(data)
        return range(self._file_bytes - len(data), self._file_bytes)
