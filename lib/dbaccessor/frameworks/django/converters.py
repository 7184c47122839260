"""Spares the ORM's queries the cost of sqlite3's converters, which only raw SQL needs.

The converters need each column's declared type, which takes another query, and they process every row in Python. The
ORM converts the values of its own fields anyway.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterator
from typing import Any, Final

from django.db.models.expressions import RawSQL

from dbaccessor import dbapi

# A many-to-many `prefetch_related` selects its keys with `extra`, under names with this prefix, and converts them.
_PREFETCH_PREFIX: Final = "_prefetch_related_val_"


@functools.cache
def adapt_compiler(compiler: Any) -> Any:
    """Return a subclass of a query compiler, whose statements skip the converters unless they select raw SQL."""

    def execute_sql(self: Any, *arguments: Any, **options: Any) -> Any:
        has_extra = any(not name.startswith(_PREFETCH_PREFIX) for name in self.query.extra)
        has_raw_sql = has_extra or any(isinstance(value, RawSQL) for value in self.query.annotations.values())
        wrapper = self.connection
        skipped_before = wrapper.skips_converters
        try:
            wrapper.skips_converters = not has_raw_sql and "detect_types" not in wrapper.settings_dict["OPTIONS"]
            return compiler.execute_sql(self, *arguments, **options)
        finally:
            wrapper.skips_converters = skipped_before

    return type(compiler.__name__, (compiler,), {"execute_sql": execute_sql})


@contextlib.contextmanager
def disabled(connection: dbapi.Connection) -> Iterator[None]:
    """Run the block's statements as if the connection had no `detect_types`."""
    runner = connection._runner
    settings = connection._detect_types, runner._wants_types
    try:
        connection._detect_types, runner._wants_types = 0, False
        yield
    finally:
        connection._detect_types, runner._wants_types = settings
