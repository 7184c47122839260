"""Result rows whose values can be accessed by position or by column name."""

from __future__ import annotations

import collections
import functools
import itertools
import operator
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final, SupportsIndex

_BATCH_ROWS: Final = 500
# This key marks an attribute dict that several rows share.
_SHARED: Final = "_has_shared_attributes"


class _WithAttributes(tuple[Any, ...]):
    """A tuple with Python's own `__dict__`, which `Row` hides."""


_INSTANCE_DICT: Final = vars(_WithAttributes)["__dict__"]


class Row(_WithAttributes):
    """A tuple whose values can also be found by their column's name: `row["name"]`, or `dict(row)`.

    Names ignore case, as in SQL. If two columns have the same name, it means the first.
    """

    __module__ = "dbaccessor"  # Pickles store this path, which programs of earlier releases can import too.
    _columns: tuple[str, ...]
    _set_attribute = object.__setattr__  # Unlike our `__setattr__`, this runs no Python code.

    @classmethod
    def of(cls, columns: tuple[str, ...], values: tuple[Any, ...]) -> Row:
        row = cls(values)
        _INSTANCE_DICT.__set__(row, {"_columns": columns})
        return row

    def __getitem__(self, key: SupportsIndex | slice | str) -> Any:
        return tuple.__getitem__(self, self._position(key) if isinstance(key, str) else key)

    def keys(self) -> tuple[str, ...]:
        return self._columns

    # An attribute dict per row would double the time to build a large result. The rows from `all_named` therefore share
    # one, and a row gets its own copy before a program can see or change it.

    @property
    def __dict__(self) -> dict[str, Any]:
        return self._own_attributes()

    @__dict__.setter
    def __dict__(self, attributes: dict[str, Any]) -> None:
        _INSTANCE_DICT.__set__(self, attributes)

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
        attributes: dict[str, Any] = _INSTANCE_DICT.__get__(self)
        if _SHARED in attributes:
            attributes = {"_columns": self._columns}
            _INSTANCE_DICT.__set__(self, attributes)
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

    A subclass for each result would be faster, but serializers such as PyYAML dispatch on a row's exact type.
    """
    return functools.partial(Row.of, columns)


def each_named(columns: tuple[str, ...], values: Iterable[tuple[Any, ...]]) -> Iterator[Row]:
    """Return a lazy iterator of rows with these columns, without a Python call per row."""
    set_columns = operator.methodcaller("_set_attribute", "_columns", columns)
    return itertools.filterfalse(set_columns, map(Row, values))  # Each row passes, because the call returns None.


def all_named(columns: tuple[str, ...], values: Iterable[tuple[Any, ...]]) -> list[Row]:
    """Return a list of rows with these columns, without a Python call per row."""
    rows = list(map(Row, values))
    attributes = itertools.repeat({"_columns": columns, _SHARED: True})
    # Exhausts the iterator without storing anything.
    collections.deque(map(_INSTANCE_DICT.__set__, rows, attributes), maxlen=0)
    return rows


@dataclass(frozen=True)
class Rows:
    """A whole result. Iterating and indexing give `Row` objects, and `rows` has the same values as plain tuples."""

    columns: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]

    def __iter__(self) -> Iterator[Row]:
        rows = self.rows
        if len(rows) <= _BATCH_ROWS:
            return iter(all_named(self.columns, rows))
        parts = itertools.batched(rows, _BATCH_ROWS)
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
