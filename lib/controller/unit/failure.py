"""How a command fails: its message, and the exit code that hactl ends with."""

from __future__ import annotations

# The exit codes of all of hactl's verbs.
HEALTHY, REFUSED, USAGE, DEGRADED, NO_QUORUM, UNREACHABLE = range(6)


class Failure(Exception):
    """The command has failed. The message is one sentence, and `code` the exit code."""

    def __init__(self, message: str, code: int = REFUSED) -> None:
        super().__init__(message)
        self.code = code


class InDoubt(Failure):
    """The command may have been carried out."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"outcome unknown, check before you retry: {reason}")
