"""Makes hactl and `dbaccessor` report after Ctrl-C whether their change was made. Use it on the main thread.

A command runs inside `reported`. Until it calls `defer` or `describe`, Ctrl-C aborts it with "nothing was changed".
Outside `reported`, as in the charm, these two functions do nothing.
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

UNCHANGED: Final = "nothing was changed"


class Interrupted(Exception):
    """Ctrl-C aborted a command. The message says what the command changed."""


@dataclass
class _Command:
    """How a running command reacts to Ctrl-C."""

    outcome: Callable[[], str] = lambda: UNCHANGED
    is_deferring: bool = False
    was_interrupted: bool = False

    def on_signal(self, *_: object) -> None:
        if self.was_interrupted or not self.is_deferring:
            raise KeyboardInterrupt
        self.was_interrupted = True
        os.write(2, b"\nthe change is under way: waiting for its outcome; Ctrl-C again stops waiting\n")


_running: list[_Command] = []


@contextlib.contextmanager
def reported() -> Iterator[None]:
    """Turn Ctrl-C in the block into Interrupted."""
    previous_handler = signal.getsignal(signal.SIGINT)
    _running.append(command := _Command())
    try:
        yield
    except KeyboardInterrupt:
        raise Interrupted(f"interrupted; {command.outcome()}") from None
    finally:
        _running.pop()
        if signal.getsignal(signal.SIGINT) == command.on_signal:
            signal.signal(signal.SIGINT, previous_handler)


@contextlib.contextmanager
def including_sigterm() -> Iterator[None]:
    """Treat SIGTERM like Ctrl-C, so that a command stopped by its scheduler deletes its temporary files."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(ValueError):  # Only the main thread handles signals.
            previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
            stack.callback(signal.signal, signal.SIGTERM, previous_handler)
        yield


def defer() -> None:
    """Let the command continue after the first Ctrl-C. Call this just before a change that takes only seconds."""
    for command in _running:
        command.is_deferring = True
        command.outcome = lambda: "outcome unknown, check before you retry"
        is_main = threading.current_thread() is threading.main_thread()
        if is_main and signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, command.on_signal)


def describe(outcome: Callable[[], str]) -> None:
    """Make Ctrl-C abort the command immediately and report `outcome`. A deferred Ctrl-C takes effect now."""
    for command in _running:
        command.outcome = outcome
        command.is_deferring = False
        if command.was_interrupted:
            raise KeyboardInterrupt
