"""Removes the copies of log entries that a leader sends while a follower has not acknowledged the first copy.

docs/reference/libdqlite-partitions.md says why. A connection delivers all bytes in order,
or it ends, so one copy is enough. But after `pause_seconds`, the next copy passes, because the acknowledgement may be
lost, and because the follower must hear from its leader.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from dbaccessor.dqlite.raft import raftmessages
from dbaccessor.dqlite.raft.raftmessages import Message, Messages, UnknownMessage

# Smaller copies delay nothing: a connection of 1 Gbit/s carries this much in half a millisecond.
_LARGE_BYTES: Final = 64 * 1024


class Repeats:
    def __init__(self, pause_seconds: float, clock: Callable[[], float] = time.monotonic) -> None:
        self._pause_seconds = pause_seconds
        self._clock = clock
        self._messages = Messages()
        self._passes = True
        self._is_known = True
        # The term of the last large message, the index before its entries, and when payload last passed.
        self._last: tuple[int, ...] = ()
        self._passed_at = float("-inf")

    def without(self, data: memoryview) -> memoryview:
        """Take the leader's next bytes, in pieces of any size. Return the bytes to send to the follower now."""
        if not self._is_known:
            return data
        kept = bytearray()
        try:
            for part, message in self._messages.feed(data):
                if message is not None:
                    self._passes = self._is_news(message)
                elif self._passes:
                    self._passed_at = self._clock()
                if self._passes:
                    kept += part
        except UnknownMessage:
            self._is_known = False
            kept += self._messages.held
        return memoryview(kept)

    def _is_news(self, message: Message) -> bool:
        if message.kind != raftmessages.APPEND_ENTRIES or message.payload_bytes < _LARGE_BYTES:
            return True
        last, self._last = self._last, message.words[:2]
        return last != self._last or self._clock() >= self._passed_at + self._pause_seconds
