"""A FIFO queue of threads that stays consistent if an exception interrupts a thread at any line.

A thread is in the queue only while it holds its own lock, which Python itself releases at the end of a `with`
statement. The other threads therefore never depend on cleanup code that an exception could cut short. The caller has to
write the `with` statement itself, because a context manager written in Python could be interrupted.

    place = Place()
    try:
        with place.occupied:
            queue.join(place)
            queue.wait(place, seconds)
            ...
    finally:
        queue.wake_first()
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final

# A waiting thread also polls, because its predecessor may be interrupted before waking it.
_POLL_SECONDS: Final = 0.1


class Place:
    """One thread's place in the queue."""

    def __init__(self) -> None:
        self.occupied = threading.Lock()
        self.bell = threading.Lock()
        self.bell.acquire()


class WaitQueue:
    """The places of the waiting threads. The first `width()` of them have their turn together.

    It needs no lock, because each dictionary operation is atomic.
    """

    def __init__(self, width: Callable[[], int] = lambda: 1) -> None:
        self._width = width
        self._places: dict[Place, None] = {}
        self._sleepers: dict[Place, bool] = {}

    def join(self, place: Place) -> None:
        """Put a place at the end of the queue. It stays there as long as it is `occupied`."""
        self._places[place] = None
        self._sleepers[place] = True

    def wake_first(self) -> None:
        """Tell the next thread that the caller has left its place."""
        for place in self._front():
            if self._sleepers.pop(place, False):
                place.bell.release()

    def wait(self, place: Place, seconds: float) -> bool:
        """Wait until `place` has its turn. Return False after `seconds`."""
        deadline = time.monotonic() + seconds
        while place not in self._front():
            if (seconds_left := deadline - time.monotonic()) <= 0:
                return False
            if place.bell.acquire(timeout=min(seconds_left, _POLL_SECONDS)):
                self._sleepers[place] = True  # The width may have shrunk since the wakeup.
        return True

    def is_empty(self) -> bool:
        return not self._front()

    def has_only_turn(self, place: Place) -> bool:
        """Return whether only `place` has a turn. False if it got its turn just before the queue narrowed."""
        return self._front() == [place]

    def _front(self) -> list[Place]:
        width = self._width()
        front = []
        for place in self._places.copy():
            if not place.occupied.locked():
                self._sleepers.pop(place, None)
                self._places.pop(place, None)
                continue
            front.append(place)
            if len(front) == width:
                break
        return front
