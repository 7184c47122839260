"""The rows of a result, by position and by name."""

from __future__ import annotations

import collections
import functools
import itertools
import operator
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final, SupportsIndex

_ROWS_AT_ONCE: Final = 500
# The key that marks the attributes of several rows.
_SHARED: Final = "_has_shared_attributes"


class _WithAttributes(tuple[Any, ...]):
    """A tuple with Python's own `__dict__`, which `Row` hides."""


_STORED: Final = vars(_WithAttributes)["__dict__"]


class Row(_WithAttributes):
    """A tuple whose values can also be found by their column's name: `row["name"]`, or `dict(row)`.

    Names ignore case, as in SQL. If two columns have the same name, it means the first.
    """

    __module__ = "dbaccessor"  # Pickles store this path, which programs of earlier releases can import too.
    _columns: tuple[str, ...]
    _set_attribute = object.__setattr__  # Unlike our `__setattr__`, this is no call of Python.

    @classmethod
    def of(cls, columns: tuple[str, ...], values: tuple[Any, ...]) -> Row:
        row = cls(values)
        _STORED.__set__(row, {"_columns": columns})
        return row

    def __getitem__(self, key: SupportsIndex | slice | str) -> Any:
        return tuple.__getitem__(self, self._position(key) if isinstance(key, str) else key)

    def keys(self) -> tuple[str, ...]:
        return self._columns

    # A dict of attributes for each row would double the time of a large result. So the rows of `all_named` share one,
    # and a row gets its own before a program can see or change it.

    @property
    def __dict__(self) -> dict[str, Any]:
        return self._own_attributes()

    @__dict__.setter
    def __dict__(self, attributes: dict[str, Any]) -> None:
        _STORED.__set__(self, attributes)

    def __setattr__(self, name: str, value: object) -> None:
        self._own_attributes()
        super().__setattr__(name, value)

    def __delattr__(self, name: str) -> None:
        self._own_attributes()
        super().__delattr__(name)

    def __getstate__(self) -> object:
        self._own_attributes()
        return super().__getstate__()

    def _own_attributes(self) -> dict[str, Any]:
        attributes: dict[str, Any] = _STORED.__get__(self)
        if _SHARED in attributes:
            attributes = {"_columns": self._columns}
            _STORED.__set__(self, attributes)
        return attributes

    def _position(self, name: str) -> int:
        if name in self._columns:
            return self._columns.index(name)
        for position, column in enumerate(self._columns):
            if column.lower() == name.lower():
                return position
        raise KeyError(f"there is no column {name}; the columns are {', '.join(self._columns)}")


def named(columns: tuple[str, ...]) -> Callable[[tuple[Any, ...]], Row]:
    """Return a function that makes rows with these columns.

    A subclass for each result would be faster, but serializers such as PyYAML go by a row's exact type.
    """
    return functools.partial(Row.of, columns)


def each_named(columns: tuple[str, ...], values: Iterable[tuple[Any, ...]]) -> Iterator[Row]:
    """Return an iterator of rows with these columns, which takes no values in advance, and calls no Python."""
    set_columns = operator.methodcaller("_set_attribute", "_columns", columns)
    return itertools.filterfalse(set_columns, map(Row, values))  # Each row passes, because the call returns None.


def all_named(columns: tuple[str, ...], values: Iterable[tuple[Any, ...]]) -> list[Row]:
    """Return rows with these columns, without a call of Python for each."""
    rows = list(map(Row, values))
    attributes = itertools.repeat({"_columns": columns, _SHARED: True})
    collections.deque(map(_STORED.__set__, rows, attributes), maxlen=0)  # This runs the calls, and keeps nothing.
    return rows


@dataclass(frozen=True)
class Rows:
    """A whole result. Iterating and indexing give `Row` objects, and `rows` has the same values as plain tuples."""

    columns: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]

    def __iter__(self) -> Iterator[Row]:
        rows = self.rows
        if len(rows) <= _ROWS_AT_ONCE:
            return iter(all_named(self.columns, rows))
        parts = (rows[start : start + _ROWS_AT_ONCE] for start in range(0, len(rows), _ROWS_AT_ONCE))
        return itertools.chain.from_iterable(all_named(self.columns, part) for part in parts)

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
