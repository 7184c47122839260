"""Resets the library's state in a forked child, even if the fork bypassed Python's hooks, as uWSGI's does."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable


class _Hooks:
    """The functions to call in a child, and the process in which they last ran."""

    def __init__(self) -> None:
        self._resets: list[Callable[[], object]] = []
        self._pid = os.getpid()
        self.has_dead_threads = False
        """Whether the interpreter may still list the parent's threads. Inspecting their frames would crash it."""
        os.register_at_fork(after_in_child=self._note_fork)

    def register(self, reset: Callable[[], object]) -> None:
        """Call `reset` in each forked child: immediately if Python knows of the fork, and otherwise in `run_missed`."""
        self._resets.append(reset)
        os.register_at_fork(after_in_child=reset)

    def run_missed(self) -> None:
        """Call the functions if a fork has bypassed them. The caller must keep other threads out of the library."""
        if self._pid != os.getpid():
            self.has_dead_threads |= threading.active_count() > 1
            for reset in self._resets:
                reset()
            self._pid = os.getpid()

    def _note_fork(self) -> None:
        self._pid = os.getpid()
        self.has_dead_threads = False


HOOKS = _Hooks()
