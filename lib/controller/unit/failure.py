"""The errors that commands raise, each with a message and an exit code for hactl."""

from __future__ import annotations

# The exit codes of all hactl subcommands.
HEALTHY, REFUSED, USAGE, DEGRADED, NO_QUORUM, UNREACHABLE = range(6)


class Failure(Exception):
    """The command has failed. The message is one sentence, and `code` the exit code."""

    def __init__(self, message: str, code: int = REFUSED) -> None:
        super().__init__(message)
        self.code = code


class InDoubt(Failure):
    """The command may or may not have taken effect."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"outcome unknown, check before you retry: {reason}")
