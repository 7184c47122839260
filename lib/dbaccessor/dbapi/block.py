"""The context manager that `Connection.transaction` returns."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Generator
from typing import Any

from dbaccessor.support import interruptions


class Block[T]:
    """Like `contextlib.contextmanager`, but guarantees that the generator ends with the `with` statement.

    If a signal handler raises inside contextlib, the generator stays alive as long as that exception does. Its
    transaction would remain open, and swallow the statements in the program's `except` clause.
    """

    def __init__(self, make_steps: Callable[[], Generator[T]]) -> None:
        self._make_steps = make_steps
        self._steps = steps = make_steps()
        self._manager = contextlib.contextmanager(lambda: steps)()

    def __enter__(self) -> T:
        interruptions.guard(self, self.abort)
        return self._manager.__enter__()

    @interruptions.GuardedExit
    def __exit__(self, *failure: Any) -> None:
        self._manager.__exit__(*failure)

    def abort(self) -> None:
        """End the block as an exception would, unless it has already ended."""
        self._steps.close()

    def __call__[**P, R](self, function: Callable[P, R]) -> Callable[P, R]:
        """As a decorator, run each call of the function in a block of its own."""

        @functools.wraps(function)
        def in_block(*arguments: P.args, **keywords: P.kwargs) -> R:
            with Block(self._make_steps):
                return function(*arguments, **keywords)

        return in_block
