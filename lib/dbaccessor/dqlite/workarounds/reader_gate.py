"""Decides whether a client may begin a read transaction now, so that readers never cause a failover.

libdqlite only checkpoints the write-ahead log right after a commit, and only if there are no readers at that moment.
With overlapping transactions that never happens, and `wal_watch` would hand over leadership. Once the log is long, new
read transactions therefore wait for the open ones to finish. The waiting clients commit empty transactions, because all
the writers may be among them. The gate also reserves some of the proxy's connections for writers.

`dbaccessor.client.sync.snapshot` requests admission by calling FUNCTION, which `Admissions` implements.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/client/test_snapshot.py
Remove when: the library completes a checkpoint although reads overlap
"""

from __future__ import annotations

import enum
import math
import threading
import time
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

FUNCTION: Final = "ha_controller_admit_reader"
# A related application has 128 connections, and all other clients together have 384.
MAX_PER_DATABASE = 96
MAX_IN_ALL = 256
# The gate closes each time the log has grown by this much (16 MiB), which is before `wal_watch` acts.
CLOSING_FRAMES = 4_000
# `wal_watch` aborts slow reads once the log is this long (125 MiB). Before that, waiting for one is pointless.
HUGE_FRAMES = 32_000
SLOW_SECONDS = 2.0
MAX_CLOSED_SECONDS = 4.0
_COMMIT_PAUSE_SECONDS = 0.05
_FIRST_READ_SECONDS: Final = 1.0  # A newly admitted client counts as reading for this long.
_COUNT_PAUSE_SECONDS: Final = 0.05  # Limits the load that many waiting clients put on the member.


class Verdict(enum.IntEnum):
    """The result of FUNCTION. After any but ENTER, the client asks again."""

    ENTER = 0
    WAIT = 1
    COMMIT = 2  # Commit an empty transaction, so that libdqlite tries a checkpoint.
    CROWDED = 3


@dataclass
class Gate:
    """The gate of one database."""

    _closed_at_frames: int = 0
    _opens_at: float = -math.inf
    _commits_at: float = -math.inf

    def admit(self, now: float, frames: int, open_since: Sequence[float], count_in_all: int) -> Verdict:
        """Decide whether a new read transaction may begin on this database.

        `frames` is the length of its log, and `open_since` holds the start time of each open read transaction.
        """
        if len(open_since) >= MAX_PER_DATABASE or count_in_all >= MAX_IN_ALL:
            return Verdict.CROWDED
        has_slow_reader = now - min(open_since, default=now) > SLOW_SECONDS
        if frames < self._closed_at_frames or (has_slow_reader and frames < HUGE_FRAMES):
            self._closed_at_frames = 0
            self._opens_at = -math.inf
        elif frames >= self._closed_at_frames + CLOSING_FRAMES:
            self._closed_at_frames = frames
            self._opens_at = now + MAX_CLOSED_SECONDS
        if now >= self._opens_at:
            return Verdict.ENTER
        if now < self._commits_at:
            return Verdict.WAIT
        self._commits_at = now + _COMMIT_PAUSE_SECONDS
        return Verdict.COMMIT


class Admissions:
    """The gates of all databases in this process. Any thread may call `admit`.

    `reading_clients` returns, for each connected client, whether it is currently reading.
    """

    def __init__(self, reading_clients: Callable[[], Mapping[int, bool]]) -> None:
        self._reading_clients = reading_clients
        self._gates: dict[Hashable, Gate] = {}
        # The database and the time of admission, for each client that may still be in its read transaction.
        self._admitted: dict[int, tuple[Hashable, float]] = {}
        self._counted_at = -math.inf
        self._lock = threading.Lock()

    def admit(self, client: int, database: Hashable, frames: int) -> Verdict:
        """Decide whether this client may begin a read transaction on a database whose log is `frames` long."""
        with self._lock:
            now = time.monotonic()
            self._admitted.pop(client, None)
            if frames >= CLOSING_FRAMES or len(self._admitted) >= MAX_PER_DATABASE:
                self._forget_ended_readers(now)
            open_since = [at for other, at in self._admitted.values() if other == database]
            verdict = self._gates.setdefault(database, Gate()).admit(now, frames, open_since, len(self._admitted))
            if verdict is Verdict.ENTER:
                self._admitted[client] = database, now
            return verdict

    def _forget_ended_readers(self, now: float) -> None:
        if now - self._counted_at < _COUNT_PAUSE_SECONDS:
            return
        self._counted_at = now
        is_reading = self._reading_clients()
        for client, (_, admitted_at) in list(self._admitted.items()):
            if client not in is_reading or (now - admitted_at > _FIRST_READ_SECONDS and not is_reading[client]):
                del self._admitted[client]
