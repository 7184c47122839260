"""Lets Django define its SQL functions for the node in this process. It asks SQLite which of them it lacks."""

from __future__ import annotations

import contextlib
import sqlite3
import types
import zoneinfo
from collections.abc import Callable

import django
from django.conf import settings
from django.db.backends.sqlite3 import _functions

from dbaccessor import errors
from dbaccessor.dqlite.udf_bindings import FUNCTIONS
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.frameworks import regexp


def _with_length_limit(fn: Callable[..., object], repeated: int) -> Callable[..., object]:
    """Refuse a result before Python builds it. `fn` repeats one of its arguments as often as the second one says."""

    def limited(*arguments: object) -> object:
        match arguments[repeated], arguments[1]:
            case (str(part) | bytes(part), int(times)) | (int(times), str(part) | bytes(part)):
                if len(part) * times > size_limits.for_value(0):
                    raise errors.from_failure(errors.TOO_BIG, "string or blob too big", changes=False)
        return fn(*arguments)

    return limited


def _create_function(name: str, count: int, fn: Callable[..., object], *, deterministic: bool = False) -> None:
    """Define one of Django's functions, with a bound if one call of it could stop the member."""
    if name == "regexp":
        fn = regexp.regexp
    elif name in ("REPEAT", "LPAD", "RPAD"):
        fn = _with_length_limit(fn, 0 if name == "REPEAT" else 2)
    FUNCTIONS.create_function(name, count, fn, deterministic=deterministic)


if django.VERSION < (5,):
    # Django 4.2 asks its settings whether to use pytz, but a member's process has no settings.
    _by_settings = _functions.timezone_constructor
    _functions.timezone_constructor = lambda name: (_by_settings if settings.configured else zoneinfo.ZoneInfo)(name)

with contextlib.closing(sqlite3.connect(":memory:")) as _local:
    _functions.register(
        types.SimpleNamespace(
            create_function=_create_function,
            create_aggregate=FUNCTIONS.create_aggregate,
            execute=_local.execute,
        )
    )
