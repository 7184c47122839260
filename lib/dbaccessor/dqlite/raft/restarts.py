"""Remembers where the log continued after each restart of the whole cluster, to detect a rollback after compaction.

A rollback of most disks is always such a restart, and a restart moves the term to a new multiple of TERMS_OF_A_START.
A *restart* here is the term and index of the first entry after that. After a power cut, it comes after every committed
entry. After a rollback, it takes the place of one.

Any later committed entry is safe in its place, and so is a missing restart: they only detect fewer rollbacks.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dbaccessor.dqlite.raft.entries import Committed, LastEntry

# When a whole cluster restarts, its raft term jumps to a new multiple of this number. Each election then adds one.
TERMS_OF_A_START: Final = 1 << 16
# Every response to another member has the list, so keep it short.
_MAX_RESTARTS: Final = 32


def number(term: int) -> int:
    """Return the number of the restart that this term follows, or 0 if there has been none in this epoch."""
    return term // TERMS_OF_A_START


def merge(entries: Iterable[LastEntry]) -> tuple[LastEntry, ...]:
    """Return the earliest of these entries for each of the latest restarts."""
    earliest = {number(entry.term): entry for entry in sorted(entries, reverse=True)}
    return tuple(sorted(earliest.values()))[-_MAX_RESTARTS:]


def have_replaced(restarts: Iterable[LastEntry], committed: Committed) -> bool:
    """Return whether one of these restarts has taken the place of a committed entry."""
    return any(entry.index <= committed.index and entry.term > committed.term for entry in restarts)
