"""Lets Django define its SQL functions for the node in this process. It asks SQLite which of them it lacks."""

from __future__ import annotations

import contextlib
import sqlite3
import types

from django.db.backends.sqlite3 import _functions

from dbaccessor.dqlite.functions import FUNCTIONS

with contextlib.closing(sqlite3.connect(":memory:")) as _local:
    _functions.register(
        types.SimpleNamespace(
            create_function=FUNCTIONS.create_function,
            create_aggregate=FUNCTIONS.create_aggregate,
            execute=_local.execute,
        )
    )
