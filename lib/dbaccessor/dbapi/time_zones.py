"""Keeps a leader of 0.10.0, which ignores `dbaccessor.sql.time_zone`, from using another time zone than the program's.

Any later leader reports the program's own offsets, so nothing is rejected there. Delete this module, and
`Statement.calls_date_function`, once a rolling upgrade from 0.10.0 is no longer supported.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import math
import time
from collections.abc import Callable, Sequence
from typing import Final

from dbaccessor import errors
from dbaccessor.dbapi import rewriting
from dbaccessor.dbapi.exceptions import NotSupportedError
from dbaccessor.dbapi.transactions import LocalQueries
from dbaccessor.dqlite.protocol.results import Result
from dbaccessor.sql import time_zone, tokens
from dbaccessor.sql.rows import Rows
from dbaccessor.sql.statements import DATE_FUNCTIONS, Kind, Statement
from dbaccessor.sql.values import Value

MISMATCH: Final = (
    "'localtime' and 'utc' would use the leader's time zone, which differs from this program's: upgrade all members, or"
    " set the same TZ for all members and programs"
)
_MODIFIERS: Final = ("localtime", "utc")
_VALID_SECONDS: Final = 10
_QUARTER_SECONDS: Final = 91 * 86400
# Calling sqlite_version() forces the query to run on the leader.
_OFFSETS: Final = (
    "SELECT strftime('%s', column1, 'unixepoch', 'localtime') - column1 FROM (VALUES (?), (?), (?), (?))"
    " WHERE sqlite_version() NOTNULL"
)


class LeaderTimeZone:
    """The leader's UTC offsets over the coming year, as last read by one connection."""

    def __init__(self, query: Callable[..., Rows]) -> None:
        self._query = query
        self._offsets: dict[int, int] = {}
        self._read_at = -math.inf
        self._own_zone = b""

    def would_differ_on_leader(self, statement: Statement, values: Sequence[Value]) -> bool:
        """Return whether the leader would compute a different time. Raises the errors of a query."""
        if not _uses_time_zone(statement, values):
            return False
        if time.monotonic() - self._read_at > _VALID_SECONDS or self._own_zone != time_zone.current():
            moments = [int(time.time()) + quarter * _QUARTER_SECONDS for quarter in range(4)]
            self._offsets = {at: row[0] for at, row in zip(moments, self._query(_OFFSETS, *moments), strict=True)}
            self._read_at = time.monotonic()
            self._own_zone = time_zone.current()
        return any(time.localtime(moment).tm_gmtoff != offset for moment, offset in self._offsets.items())


def run_in_own_zone(statement: Statement, values: tuple[Value, ...], local: LocalQueries | None) -> Result:
    """Run a query as a local read, which has this program's time zone. Otherwise raise NotSupportedError."""
    if local is not None and statement.kind is Kind.READ:
        with contextlib.suppress(errors.NotLocal):
            return local.run_on_replica(statement, values, (_define_nothing,))
    raise NotSupportedError(MISMATCH)


def _define_nothing(connection: object) -> None:
    """Do nothing. A query with any definition raises its own errors instead of falling back to the leader."""


def _uses_time_zone(statement: Statement, values: Sequence[Value]) -> bool:
    """Return whether one of the modifiers is an argument of a date function. As plain data, 'UTC' is common too."""
    if any(isinstance(value, str) and value[:10].lower() in _MODIFIERS for value in values):
        shortened = [value[:10] if isinstance(value, str) else None for value in values]
        return _has_modifier(rewriting.expanded(statement.sql, shortened))
    return _has_modifier(statement.sql)


@functools.lru_cache(32)
def _has_modifier(sql: str) -> bool:
    depth = math.inf  # The depth of the outermost date function call around the token.
    for before, token in itertools.pairwise(tokens.split(sql)):
        if token.depth < depth:
            depth = token.depth if token.depth > before.depth and before.is_word(*DATE_FUNCTIONS) else math.inf
        elif token.kind == "quoted" and before.text == "," and token.text.lower() in _MODIFIERS:
            return True
    return False
