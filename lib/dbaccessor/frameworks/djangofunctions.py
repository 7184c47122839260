"""Lets Django define its SQL functions for the node in this process. It asks SQLite which of them it lacks."""

from __future__ import annotations

import contextlib
import sqlite3
import types
import zoneinfo

import django
from django.conf import settings
from django.db.backends.sqlite3 import _functions

from dbaccessor.dqlite.functions import FUNCTIONS

if django.VERSION < (5,):
    # Django 4.2 asks its settings whether to use pytz, but a member's process has no settings.
    _by_settings = _functions.timezone_constructor
    _functions.timezone_constructor = lambda name: (_by_settings if settings.configured else zoneinfo.ZoneInfo)(name)

with contextlib.closing(sqlite3.connect(":memory:")) as _local:
    _functions.register(
        types.SimpleNamespace(
            create_function=FUNCTIONS.create_function,
            create_aggregate=FUNCTIONS.create_aggregate,
            execute=_local.execute,
        )
    )
