"""Resets the library's state in a forked child, even if the fork bypassed Python's hooks, as uWSGI's does."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from pathlib import Path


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

    def run_missed(self, *, parent_had_threads: bool) -> None:
        """Call the functions if a fork has bypassed them. The caller must keep other threads out of the library.

        Set `parent_had_threads` if that is certain, because a new thread can take a dead one's place in `threading`.
        """
        if self._pid != os.getpid():
            self.has_dead_threads |= parent_had_threads or any(map(_is_dead, threading.enumerate()))
            for reset in self._resets:
                reset()
            self._pid = os.getpid()

    def _note_fork(self) -> None:
        self._pid = os.getpid()
        self.has_dead_threads = False


def _is_dead(thread: threading.Thread) -> bool:
    """Return whether this is one of the parent's threads. The main thread has survived under a new id."""
    if thread is threading.main_thread() or isinstance(thread, threading._DummyThread) or thread.native_id is None:
        return False
    return not Path(f"/proc/self/task/{thread.native_id}").exists()


HOOKS = _Hooks()
