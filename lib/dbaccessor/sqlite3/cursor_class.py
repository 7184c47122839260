"""The class that replaces `sqlite3.Cursor` during a redirection.

Some subclasses call their base class by name, as in `sqlite3.Cursor.execute(self, sql)`. With the standard class, that
would bypass the cluster's cursor, which `dbaccessor.dbapi.stand_in.subclasses` inserts for `super()` to find.
"""

from __future__ import annotations

import _sqlite3  # `redirect` leaves this module's names unchanged.
import abc
from collections.abc import Callable
from typing import Any

from dbaccessor.dbapi import stand_in
from dbaccessor.dbapi.stand_in import subclasses


class _AcceptsAnyCursor(abc.ABCMeta):
    """Lets the standard class's instances and subclasses pass as those of `Cursor`."""

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, _sqlite3.Cursor) if cls is Cursor else super().__instancecheck__(instance)

    def __subclasscheck__(cls, subclass: type) -> bool:
        return issubclass(subclass, _sqlite3.Cursor) if cls is Cursor else super().__subclasscheck__(subclass)


def _forwarded(name: str) -> Callable[..., Any]:
    def method(self: _sqlite3.Cursor, /, *arguments: Any, **keywords: Any) -> Any:
        base = stand_in.Cursor if isinstance(self, stand_in.Cursor) else _sqlite3.Cursor
        return getattr(base, name)(self, *arguments, **keywords)

    return method


class Cursor(_sqlite3.Cursor, metaclass=_AcceptsAnyCursor):
    """A cursor for either a local or a replicated database, depending on its connection."""

    __slots__ = ()

    def __new__(cls, *arguments: Any, **_: Any) -> Any:
        if not arguments or not isinstance(arguments[0], stand_in.Connection):
            return _sqlite3.Cursor.__new__(cls)
        if cls is Cursor:
            return stand_in.Cursor(*arguments)
        cursor_class: Any = subclasses.rebased(cls, _sqlite3.Cursor, stand_in.Cursor)
        return _sqlite3.Cursor.__new__(cursor_class)

    __init__ = _forwarded("__init__")
    __next__ = _forwarded("__next__")
    close = _forwarded("close")
    execute = _forwarded("execute")
    executemany = _forwarded("executemany")
    executescript = _forwarded("executescript")
    fetchall = _forwarded("fetchall")
    fetchmany = _forwarded("fetchmany")
    fetchone = _forwarded("fetchone")
