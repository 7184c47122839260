"""A query for the replica, and the forms that its result can have.

A small result is an ordinary `Rows`. A large one is `Streamed`: SQLite computes it in parts of PART_ROWS rows while the
program fetches them.

A job's process imports this module through `dbaccessor.dbapi`. So it must not import any third-party package.
"""

from __future__ import annotations

import functools
import itertools
import weakref
from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, NamedTuple

from dbaccessor import errors
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import Statement
from dbaccessor.sql.values import InvalidText, Value

PART_ROWS: Final = 1000

# Consecutive rows of a result. Every part but the last has PART_ROWS rows.
type Part = Sequence[tuple[Any, ...]]
# The program's own SQL functions, aggregates and collations. Each item takes a connection, and defines one of them on
# it with a method of sqlite3, such as `create_function`.
Definitions = tuple[Callable[[Any], object], ...]


class LocalQuery(NamedTuple):
    """A statement with its values, and the conditions under which it runs on the replica.

    - `timeout_seconds`: how long SQLite may work on it. The program's time between two fetches does not count.
    - `definitions`: the program's functions that it needs. The leader lacks them, so it cannot run such a query.
    - `is_cancelled`: returns True once the caller no longer waits for the result
    - `take_types`: called with the declared types of the result's columns
    """

    statement: Statement
    values: tuple[Value, ...]
    timeout_seconds: float
    definitions: Definitions = ()
    is_cancelled: Callable[[], bool] | None = None
    take_types: Callable[[tuple[str, ...]], None] | None = None


class PartWithInvalidText(list[tuple[Any, ...]]):
    """A part that contains an InvalidText, which is text that is not valid UTF-8.

    This is only a marker class. It saves the cursor from checking every value in all other parts.
    """


class RowsWithValidText(Rows):
    """A complete result that contains no InvalidText, so the cursor need not check its values."""


class PartIterator:
    """An iterator over the parts of a running query. The query keeps the replica's files open until it ends."""

    def __init__(self, generator: Generator[Part]) -> None:
        self._generator = generator
        self._is_closed = False

    def __iter__(self) -> PartIterator:
        return self

    def __next__(self) -> Part:
        part = next(self._generator, None)
        if self._is_closed:
            self._generator.close()
            raise errors.Refused("the connection was closed before all rows were fetched")
        if part is None:
            raise StopIteration
        return part

    def close(self) -> None:
        """End the query. If another thread is fetching a part right now, that thread ends the query afterwards."""
        self._is_closed = True
        try:
            self._generator.close()
        except ValueError as error:
            if "already executing" not in str(error):
                raise


class Streamed(Rows):
    """A result that SQLite is still computing.

    Either iterate over `parts`, or read `rows`, which fetches all remaining parts. Both may raise DbAccessorError.
    """

    parts: PartIterator

    def __init__(self, columns: tuple[str, ...], parts: PartIterator) -> None:
        vars(self).update(columns=columns, parts=parts)  # Rows is a frozen dataclass, so it rejects assignment.

    @functools.cached_property
    def rows(self) -> tuple[tuple[Any, ...], ...]:
        return tuple(itertools.chain.from_iterable(self.parts))


class OpenResults:
    """The streamed results of a session or a reader, which must end their queries when they close.

    Thread-safe. The references are weak, so a result that the program drops still ends its query immediately.
    """

    def __init__(self) -> None:
        self._iterators: weakref.WeakValueDictionary[int, PartIterator] = weakref.WeakValueDictionary()

    def add(self, rows: Rows) -> None:
        """Remember the result if it is streamed."""
        if isinstance(rows, Streamed):
            self._iterators[id(rows.parts)] = rows.parts

    def close(self) -> None:
        """End the queries of all results that still exist."""
        for reference in self._iterators.valuerefs():
            iterator = reference()
            if iterator is not None:
                iterator.close()


def decode_text(data: bytes) -> str | InvalidText:
    """Decode a SQLite text value, which may contain arbitrary bytes."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return InvalidText(data)
