"""Decides from the observed rows when this controller may claim a lease. Uses no clock and no I/O.

An observer is a controller that is waiting for a lease. If the holder has released the lease, the observer may claim it
immediately. Otherwise it must wait until neither the row nor the holder's heartbeat has changed for the lease's
duration. The observer measures this from the *receipt* of the first response that showed both in their current state.
The holder measures the same duration from just before it *sent* its last heartbeat, and stops `Timing.margin_seconds`
early. The holder has therefore stopped before an observer may claim the lease. Both measure only elapsed time, so
incorrect wall clocks do no harm.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection
from typing import NamedTuple

from controller.leases.lease import Key
from controller.leases.store import Changes, Row


class _Observation(NamedTuple):
    """A row, and when it was first seen in this state, on the observer's monotonic clock."""

    row: Row
    since: float


class Holder(NamedTuple):
    """A process that holds leases, and the duration of those leases."""

    incarnation: str
    duration_seconds: float


class ObservedState:
    """The latest known state of each lease and heartbeat. `incarnation` identifies this process.

    A forced reconfiguration of the cluster may lose the latest changes. A row may then look unchanged, although the
    holder has renewed the lease. So everything that was read in an earlier epoch is discarded.
    """

    def __init__(self, incarnation: str) -> None:
        self._incarnation = incarnation
        self._observations: dict[Key, _Observation] = {}
        # The leases whose rows named this process when they were last read. Some of these rows may be gone.
        self._local_keys: set[Key] = set()
        # For each incarnation: the number of its latest heartbeat, and when this number was first seen.
        self._beats: dict[str, tuple[int, float]] = {}
        self._late: dict[str, int] = {}
        self._epoch: object = None
        self.mark = 0
        self.complete = False

    def set_epoch(self, epoch: object) -> None:
        """Set the current epoch. If it has changed, discard all earlier observations."""
        if epoch != self._epoch:
            self._epoch = epoch
            self._observations.clear()
            self._beats.clear()
            self.mark = 0
            self.complete = False

    def record_changes(self, changes: Changes, now: float) -> None:
        """Record the leases and heartbeats that a query returned at the time `now`.

        An unchanged row keeps the time at which it was first seen. If the result covers the whole table, forget the
        rows that it lacks. This may drop a row that was created just after the query, so that its lease seems free
        until the next poll. That is safe: the database rejects a claim that does not match the row.
        """
        if changes.complete:
            keys = {row.key for row in changes.rows}
            for deleted_key in self._observations.keys() - keys:
                del self._observations[deleted_key]
            self.complete = True
        for row in changes.rows:
            self._note_row(row, now)
        beats = {heartbeat.incarnation: heartbeat.beats for heartbeat in changes.heartbeats}
        for incarnation in {*self._beats, *beats}:
            self._note_beats(incarnation, beats.get(incarnation, 0), now)
        self._late = {heartbeat.incarnation: heartbeat.late for heartbeat in changes.heartbeats}
        self.mark = changes.mark

    def record_row(self, key: Key, row: Row | None, now: float) -> None:
        """Record the row that a request to claim or free the lease returned at `now`. None means there is no row."""
        if row is None:
            self._observations.pop(key, None)
        else:
            self._note_row(row, now)
            self._note_beats(row.incarnation, row.beats, now)

    def _note_row(self, row: Row, now: float) -> None:
        observation = self._observations.get(row.key)
        if observation is None or not row.is_unchanged_from(observation.row):
            self._observations[row.key] = _Observation(row, now)
            (self._local_keys.add if row.incarnation == self._incarnation else self._local_keys.discard)(row.key)

    def _note_beats(self, incarnation: str, beats: int, now: float) -> None:
        if incarnation not in self._beats or self._beats[incarnation][0] != beats:
            self._beats[incarnation] = beats, now

    def row(self, key: Key) -> Row | None:
        """Return the row and its holder's heartbeat as last seen, or None. Valid only once all leases were read."""
        if key not in self._observations:
            return None
        row = self._observations[key].row
        return dataclasses.replace(row, beats=self._beats.get(row.incarnation, (0, 0.0))[0])

    def rows(self) -> list[Row]:
        return [observation.row for observation in self._observations.values()]

    def local_rows(self, but: Collection[Key]) -> list[Row]:
        """Return the rows that name this process, except the rows of the leases in `but`."""
        if len(self._local_keys) == len(but):
            # Assume that sets of equal size are equal, as they usually are, to avoid comparing thousands of keys each
            # second.
            return []
        return [self._observations[key].row for key in self._local_keys.difference(but) if key in self._observations]

    def late_renewals(self, row: Row) -> int:
        """Return how many renewals of the row's holder were late.

        The first release counts them in the lease's row. Later releases count them in the heartbeat.
        """
        return row.late + self._late.get(row.incarnation, 0)

    def unchanged_since(self, key: Key) -> float | None:
        """Return the time at which this controller last saw the row or the holder's heartbeat change.

        None if there is no row, the lease is free, or the row names this process.
        """
        observation = self._observations.get(key)
        if observation is None or observation.row.free or observation.row.incarnation == self._incarnation:
            return None
        return max(observation.since, self._beats.get(observation.row.incarnation, (0, 0.0))[1])

    def free_at(self, key: Key) -> float:
        """Return the time from which this lease may be claimed, on the observer's clock; 0 means now.

        The result is also 0 if the row still names this process as the holder, from an earlier claim.
        """
        since = self.unchanged_since(key)
        return 0.0 if since is None else since + self._observations[key].row.duration_seconds

    def holder(self, key: Key) -> Holder:
        """Return the holder that the lease's row names. The row must be known."""
        row = self._observations[key].row
        return Holder(row.incarnation, row.duration_seconds)

    def renewed_until(self, holder: Holder) -> float:
        """Return the time until which the holder's latest heartbeat keeps all of its leases from expiring."""
        return self._beats.get(holder.incarnation, (0, 0.0))[1] + holder.duration_seconds
