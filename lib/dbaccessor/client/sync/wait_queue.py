"""A first-come, first-served queue of threads, which a thread may leave at any line.

A thread is in the queue only while it holds a lock of its own, and Python itself releases that at the end of a `with`
statement. So the others never depend on a cleanup that an exception could cut short. For that reason, the caller
writes the `with` statement itself: a context manager in Python could be interrupted.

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

# A waiting thread also looks by itself, because the one before it may be interrupted before it rings the bell.
_LOOK_SECONDS: Final = 0.1


class Place:
    """One thread's place in the queue."""

    def __init__(self) -> None:
        self.occupied = threading.Lock()
        self.bell = threading.Lock()
        self.bell.acquire()


class WaitQueue:
    """The places of the waiting threads. It needs no lock, because each call on a dictionary is atomic."""

    def __init__(self) -> None:
        self._places: dict[Place, None] = {}
        self._sleepers: dict[Place, bool] = {}

    def join(self, place: Place) -> None:
        """Put a place at the end of the queue. It stays there as long as it is `occupied`."""
        self._places[place] = None
        self._sleepers[place] = True

    def wake_first(self) -> None:
        """Tell the next thread that the caller has left its place."""
        if (first := self._first()) is not None and self._sleepers.pop(first, False):
            first.bell.release()

    def wait(self, place: Place, seconds: float, is_over: Callable[[], bool] = lambda: False) -> bool:
        """Wait until `place` is the first one. Return False after `seconds`, or once `is_over`."""
        deadline = time.monotonic() + seconds
        while self._first() is not place:
            if (left := deadline - time.monotonic()) <= 0 or is_over():
                return False
            place.bell.acquire(timeout=min(left, _LOOK_SECONDS))
        return True

    def is_empty(self) -> bool:
        return self._first() is None

    def _first(self) -> Place | None:
        for place in self._places.copy():
            if place.occupied.locked():
                return place
            self._sleepers.pop(place, None)
            self._places.pop(place, None)
        return None
