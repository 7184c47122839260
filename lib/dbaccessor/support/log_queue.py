"""A bounded queue for log lines whose reader may stall. It drops the oldest lines, and counts them for the log."""

from __future__ import annotations

import collections
from collections.abc import Callable
from typing import Final

_DROPPED: Final = "{} log lines were dropped because the log was not being read"


class LogQueue[T]:
    """Holds entries up to a total size of `capacity`. By default, an entry has size 1 and is one line.

    It takes no lock, so it works in finalizers and under gevent. Without the caller's lock, the counts are approximate.
    """

    def __init__(
        self, capacity: int, size_of: Callable[[T], int] = lambda _: 1, lines_in: Callable[[T], int] = lambda _: 1
    ) -> None:
        self._capacity = capacity
        self._size_of = size_of
        self._lines_in = lines_in
        self._entries: collections.deque[T] = collections.deque()
        self._size = 0
        self._dropped_lines = 0
        self._reported_lines = 0

    def __bool__(self) -> bool:
        return bool(self._entries)

    def put(self, entry: T) -> None:
        size = self._size_of(entry)
        self._size += size
        self._entries.append(entry)
        while self._size > self._capacity and len(self._entries) > 1:
            self.drop(self.take())

    def first(self) -> T:
        return self._entries[0]

    def take(self) -> T:
        """Remove the oldest entry and return it. Raises IndexError."""
        entry = self._entries.popleft()
        size = self._size_of(entry)
        self._size -= size
        return entry

    def drop(self, entry: T) -> None:
        """Count an entry that will never reach the log."""
        lines = self._lines_in(entry)
        self._dropped_lines += lines

    def report_dropped(self, send: Callable[[str], bool]) -> None:
        """Pass `send` a warning about the lines that have been dropped since it last returned True, if any."""
        count = self._dropped_lines - self._reported_lines
        if count and send(_DROPPED.format(count)):
            self._reported_lines += count
