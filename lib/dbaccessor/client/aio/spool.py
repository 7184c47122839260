"""Keeps a result of any size in a temporary file, until it is complete and confirmed.

If the caller took the rows as they arrive, a slow caller would hold the query's read lock, which blocks checkpoints.
"""

from __future__ import annotations

import marshal
import tempfile
from collections.abc import Iterator

from dbaccessor import errors
from dbaccessor.sql.rows import Row
from dbaccessor.sql.values import Value

_MEMORY_BYTES = 1 << 20


class Spool:
    def __init__(self) -> None:
        self._file = tempfile.SpooledTemporaryFile(_MEMORY_BYTES)  # noqa: SIM115
        self._sizes: list[int] = []

    def add(self, rows: tuple[tuple[Value, ...], ...]) -> None:
        try:
            self._sizes.append(self._file.write(marshal.dumps(rows)))
        except OSError as error:  # The channel would take it for a lost connection, and the query would be repeated.
            raise errors.Refused(f"the result cannot be kept in {tempfile.gettempdir()}: {error.strerror}") from error

    def clear(self) -> None:
        self._file.seek(0)
        self._sizes.clear()

    def parts(self, columns: tuple[str, ...]) -> Iterator[list[Row]]:
        self._file.seek(0)
        for size in self._sizes:
            yield [Row.of(columns, values) for values in marshal.loads(self._file.read(size))]

    def close(self) -> None:
        self._file.close()
