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
    """The places of the waiting threads. The first `width()` of them have their turn together.

    It needs no lock, because each call on a dictionary is atomic.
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
            if (left := deadline - time.monotonic()) <= 0:
                return False
            if place.bell.acquire(timeout=min(left, _LOOK_SECONDS)):
                self._sleepers[place] = True  # The width may have shrunk since the bell was rung.
        return True

    def is_empty(self) -> bool:
        return not self._front()

    def has_only_turn(self, place: Place) -> bool:
        """This is also False for a thread that got its turn just before the queue became narrower."""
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
