"""Implements `set_trace_callback`."""

from __future__ import annotations

from collections.abc import Callable

from dbaccessor.support import interruptions


class Trace:
    """Reports the statements that a connection runs to the program's callback."""

    def __init__(self) -> None:
        self.callback: Callable[[str], object] | None = None

    def show(self, sql: str) -> None:
        if self.callback is not None:
            try:
                self.callback(sql)
            except Exception as error:  # noqa: BLE001  # As in sqlite3, the callback's own errors are ignored.
                interruptions.reraise_if_from_signal(error)
