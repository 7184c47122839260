"""Records a transaction's statements and a digest of each outcome, so that it can be replayed. No I/O."""

from __future__ import annotations

import hashlib
import marshal
from typing import Any, Final, NamedTuple

from dbaccessor import errors
from dbaccessor.dqlite.protocol.calls import Call
from dbaccessor.dqlite.protocol.results import Result, Rowid
from dbaccessor.dqlite.protocol.series import SeriesResult

MAX_BYTES = 16 << 20
_ENTRY_BYTES: Final = 300
# In later versions of the format, the output depends on which objects are shared.
_MARSHAL_VERSION: Final = 2

type Outcome = Result | errors.Refused


class Entry(NamedTuple):
    """One statement of a transaction, and what the program has seen of its outcome."""

    call: Call
    digest: bytes
    rowid: Rowid | None

    def accept(self, replayed: Outcome) -> bool:
        """Return whether the program would have seen the same outcome. If so, switch to the replayed rowid."""
        if digest(replayed) != self.digest:
            return False
        if self.rowid is None or not isinstance(replayed, Result):
            return True
        if isinstance(replayed, SeriesResult) and replayed.last_insert_id is None:
            return True
        if not self.rowid.is_read:
            self.rowid.value = replayed.last_insert_id
        return self.rowid.value == replayed.last_insert_id


class Journal:
    """The statements that a transaction has run. `entries` is None once the transaction is too large to keep."""

    def __init__(self) -> None:
        self.entries: list[Entry] | None = []
        self._bytes = 0

    def copy(self) -> Journal:
        other = Journal()
        other.entries = None if self.entries is None else list(self.entries)
        other._bytes = self._bytes
        return other

    def add(self, call: Call, outcome: Outcome) -> None:
        self._bytes += len(call.request) + _ENTRY_BYTES
        if self._bytes > MAX_BYTES:
            self.entries = None
        if self.entries is not None:
            rowid = outcome._rowid if isinstance(outcome, Result) else None
            self.entries.append(Entry(call, digest(outcome), rowid))


def digest(outcome: Outcome) -> bytes:
    """Return a digest of everything in an outcome except the rowid. Unlike `==`, it distinguishes 1 from 1.0."""
    if isinstance(outcome, SeriesResult):
        error = outcome.error and (outcome.error.code, str(outcome.error), outcome.ends_transaction)
        content: Any = outcome.counts, outcome.returned_counts, outcome.returned.rows, error
    elif isinstance(outcome, Result):
        content = outcome.rows_affected, outcome.returned.columns, outcome.returned.rows
    else:
        content = outcome.code, str(outcome)
    return hashlib.sha256(marshal.dumps(content, _MARSHAL_VERSION)).digest()
