"""The rows of a result, by position and by name."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, SupportsIndex


class Row(tuple[Any, ...]):
    """A tuple whose values can also be found by their column's name: `row["name"]`, or `dict(row)`.

    Names ignore case, as in SQL. If two columns have the same name, it means the first.
    """

    __module__ = "dbaccessor"  # Pickles store this path, which programs of earlier releases can import too.
    _columns: tuple[str, ...]

    @classmethod
    def of(cls, columns: tuple[str, ...], values: tuple[Any, ...]) -> Row:
        row = cls(values)
        row._columns = columns
        return row

    def __getitem__(self, key: SupportsIndex | slice | str) -> Any:
        return tuple.__getitem__(self, self._position(key) if isinstance(key, str) else key)

    def keys(self) -> tuple[str, ...]:
        return self._columns

    def _position(self, name: str) -> int:
        if name in self._columns:
            return self._columns.index(name)
        for position, column in enumerate(self._columns):
            if column.lower() == name.lower():
                return position
        raise KeyError(f"there is no column {name}; there are {', '.join(self._columns)}")


def named(columns: tuple[str, ...]) -> Callable[[tuple[Any, ...]], Row]:
    """Return a function that makes rows with these columns.

    A subclass for each result would be faster, but serializers such as PyYAML go by a row's exact type.
    """
    return functools.partial(Row.of, columns)


@dataclass(frozen=True)
class Rows:
    """A whole result. Iterating and indexing give `Row` objects, and `rows` has the same values as plain tuples."""

    columns: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]

    def __iter__(self) -> Iterator[Row]:
        return map(named(self.columns), self.rows)

    def __len__(self) -> int:
        return len(self.rows)

    def __getitem__(self, position: int) -> Row:
        return Row.of(self.columns, self.rows[position])

    def first(self) -> Row | None:
        return self[0] if self.rows else None

    def one(self) -> Row:
        """Return the only row. Raises LookupError if there is none, or more than one."""
        if len(self.rows) != 1:
            raise LookupError(f"one row was expected, but the result has {len(self.rows)}")
        return self[0]

    def scalar(self) -> Any:
        """Return the first value of the first row, or None if there is no row."""
        return self.rows[0][0] if self.rows else None
