"""Warns about long waits without flooding the log. Used by both members and programs waiting in `connect`."""

from __future__ import annotations

import logging
import re
from typing import Final

log = logging.getLogger(__name__)

# A normal startup or election takes less than this.
QUIET_SECONDS: Final = 5.0
_REPEAT_SECONDS: Final = 300.0


class WaitWarnings:
    """Logs each reason for a long wait once every five minutes, and the wait's end. `subject` names the waiter."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._since: float | None = None
        self._quiet_until = 0.0
        self._warned_at: dict[str, float] = {}

    def observe(self, reason: str, now: float) -> None:
        """Record what the subject is currently waiting for, or "" if it is not waiting."""
        if not reason:
            if self._warned_at:
                log.warning("%s is no longer waiting", self._subject)
            self._since = None
            self._warned_at = {}
        elif self._since is None:
            self._since = now
            self._quiet_until = now + QUIET_SECONDS
        elif now >= self._quiet_until:
            self._warned_at = {text: at for text, at in self._warned_at.items() if now - at < _REPEAT_SECONDS}
            without_durations = re.sub(r"[\d.]+ s\b", "", reason)
            if without_durations not in self._warned_at:
                log.warning("%s has been waiting for %.0f s: %s", self._subject, now - self._since, reason)
                self._warned_at[without_durations] = now
                self._quiet_until = now + QUIET_SECONDS
