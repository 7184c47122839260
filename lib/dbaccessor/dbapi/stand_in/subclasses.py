"""Lets a program's subclasses of `sqlite3.Connection` and `sqlite3.Cursor` run on a cluster."""

from __future__ import annotations

import functools
import inspect
import sqlite3
from collections.abc import Callable
from typing import Any, Final

REMEDY: Final = (
    "On a cluster, a subclass must call super() instead of the methods of sqlite3.Cursor or sqlite3.Connection,"
    " or its module must use `from dbaccessor import sqlite3`. For a cursor, it is enough to call redirect before"
    " importing that module."
)
_QUERY_METHODS: Final = ("execute", "executemany", "executescript", "fetchone", "fetchmany", "fetchall")


def rebased(factory: Callable[..., Any], base: type, stand_in: type) -> Callable[..., Any]:
    """For a subclass of `base`, return one whose `super()` is `stand_in`. Return any other factory unchanged."""
    if not isinstance(factory, type) or issubclass(factory, stand_in) or not issubclass(factory, base):
        return factory
    return stand_in if issubclass(stand_in, factory) else _combined(factory, stand_in)  # type: ignore[arg-type]


@functools.lru_cache(64)
def _combined(subclass: type, stand_in: type) -> type:
    combined = type(subclass.__name__, (subclass, stand_in), {"__module__": subclass.__module__})
    for name in _QUERY_METHODS:
        if inspect.isfunction(inspect.getattr_static(subclass, name, None)):
            setattr(combined, name, _with_remedy(combined, name))
    return combined


def _with_remedy(combined: type[Any], name: str) -> Callable[..., Any]:
    """Wrap a method, to explain the error that it gets if it calls sqlite3's class directly."""

    @functools.wraps(getattr(combined, name))
    def method(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        try:
            return getattr(super(combined, self), name)(*args, **kwargs)
        except sqlite3.ProgrammingError as error:
            # A connection that the program has closed raises our subclass of this error.
            if type(error) is sqlite3.ProgrammingError and str(error).endswith("closed database."):
                error.args = (f"{error} {REMEDY}",)
            raise

    return method
