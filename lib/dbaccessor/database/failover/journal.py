"""Keeps the statements of a transaction and a digest of each outcome, so that it can be replayed. No I/O."""

from __future__ import annotations

import hashlib
import marshal
from typing import Any, Final

from dbaccessor import errors
from dbaccessor.dqlite.exchange import Call
from dbaccessor.dqlite.results import Result

MAX_BYTES = 16 << 20
_ENTRY_BYTES: Final = 300
# Later versions of the format depend on which objects are shared.
_MARSHAL_VERSION: Final = 2

Outcome = Result | errors.Refused


class Journal:
    """`entries` is None once the transaction is too large to keep."""

    def __init__(self) -> None:
        self.entries: list[tuple[Call, bytes]] | None = []
        self._bytes = 0

    def add(self, call: Call, outcome: Outcome) -> None:
        self._bytes += len(call.request) + _ENTRY_BYTES
        if self._bytes > MAX_BYTES:
            self.entries = None
        if self.entries is not None:
            self.entries.append((call, digest(outcome)))


def digest(outcome: Outcome) -> bytes:
    """Return a digest of all that a caller can learn from an outcome. Unlike `==`, it tells 1 from 1.0."""
    if isinstance(outcome, Result):
        seen: Any = outcome.last_insert_id, outcome.rows_affected, outcome.returned.columns, outcome.returned.rows
    else:
        seen = outcome.code, str(outcome)
    return hashlib.sha256(marshal.dumps(seen, _MARSHAL_VERSION)).digest()
