"""Descriptions of log entries, as members send them to each other."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, order=True)
class LastEntry:
    """The last entry of a log. Within an epoch, the newer log is the one with the higher (term, index)."""

    term: int = 0
    index: int = 0

    def __str__(self) -> str:
        return f"index {self.index} of term {self.term}"


@dataclass(frozen=True)
class Entry:
    """A log entry. All entries from index `begin` to `index` are of this `term`; the term may have begun earlier."""

    index: int
    term: int
    begin: int
    checksum: int


@dataclass(frozen=True)
class Committed:
    """All entries up to `index` are committed, and none of them has a later term than `term`."""

    index: int = 0
    term: int = 0
