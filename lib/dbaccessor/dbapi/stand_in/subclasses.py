"""Lets a program's subclasses of `sqlite3.Connection` and `sqlite3.Cursor` run on a cluster."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any


def rebased(factory: Callable[..., Any], base: type, stand_in: type) -> Callable[..., Any]:
    """For a subclass of `base`, return one whose `super()` is `stand_in`. Return any other factory unchanged."""
    if not isinstance(factory, type) or issubclass(factory, stand_in) or not issubclass(factory, base):
        return factory
    return stand_in if issubclass(stand_in, factory) else _combined(factory, stand_in)  # type: ignore[arg-type]


@functools.lru_cache(64)
def _combined(subclass: type, stand_in: type) -> type:
    return type(subclass.__name__, (subclass, stand_in), {"__module__": subclass.__module__})
