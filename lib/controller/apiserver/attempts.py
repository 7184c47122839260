"""Counts failed logins, and says how long the next attempt must wait. Pure: the caller passes the time.

Each failure takes one token from a bucket, and while the bucket is empty, the next attempt must wait. There is one
bucket for each pair of a user name and a source (`controller.api.limits.source_of`). So even very many guesses from
other sources never lock the real user out.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, TypeVar

# BURST failures are allowed at once, and then one more every SECONDS seconds.
BURST: Final = 10
SECONDS: Final = 5.0
_MAX_RECORDS: Final = 20_000
_MAX_CHARACTERS: Final = 256

_K = TypeVar("_K")
_V = TypeVar("_V")


class Attempts:
    """Records the outcomes of logins at one controller. Above a size limit, the oldest records are dropped."""

    def __init__(self) -> None:
        # The token buckets that limit failed logins: (user name, source) -> (tokens taken, time of the last update).
        self._taken: OrderedDict[tuple[str, str], tuple[float, float]] = OrderedDict()
        self._ranks: OrderedDict[str, int] = OrderedDict()
        self.failures = 0
        self.refused = 0

    def wait_seconds(self, name: str, source: str, now: float) -> float:
        """Return the seconds until `source` may try to log in with this name again, or 0 if it may try now.

        Each call that returns more than 0 is counted in `refused`.
        """
        wait = max(0.0, (self._tokens(name, source, now) + 1 - BURST) * SECONDS)
        self.refused += wait > 0
        return wait

    def rank(self, source: str) -> int:
        """Return the rank of this source in the queue for password checks. Logins with a low rank are checked first.

        The rank is the number of failed logins since the source's last success: -1 if its last login succeeded, 0 if
        the source is unknown. So a source that guesses passwords, even slowly, does not delay the others.
        """
        return self._ranks.get(source, 0)

    def failed(self, name: str, source: str, now: float) -> None:
        self.failures += 1
        taken = min(self._tokens(name, source, now) + 1, BURST), now
        self._keep(self._taken, (name[:_MAX_CHARACTERS], source), taken)
        self._keep(self._ranks, source, max(self.rank(source), 0) + 1)

    def succeeded(self, name: str, source: str) -> None:
        self._taken.pop((name[:_MAX_CHARACTERS], source), None)
        self._keep(self._ranks, source, -1)

    def _tokens(self, name: str, source: str, now: float) -> float:
        taken, when = self._taken.get((name[:_MAX_CHARACTERS], source), (0.0, now))
        return max(0.0, taken - (now - when) / SECONDS)

    def _keep(self, kept: OrderedDict[_K, _V], key: _K, value: _V) -> None:
        kept[key] = value
        kept.move_to_end(key)
        if len(kept) > _MAX_RECORDS:
            kept.popitem(last=False)
