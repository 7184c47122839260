"""Rate-limits failed logins. Pure: the caller passes the time.

Each failure takes one token from a bucket, and the next attempt must wait while the bucket is empty. There is one
bucket for each combination of user name and source (`controller.api.limits.source_of`), so guesses from other sources
can never lock the real user out.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

# BURST failures are allowed without delay, and then one more every SECONDS seconds.
BURST: Final = 10
SECONDS: Final = 5.0
_MAX_RECORDS: Final = 20_000
_MAX_CHARACTERS: Final = 256


class Attempts:
    """Records the outcomes of logins at one controller. Above a size limit, the oldest records are dropped."""

    def __init__(self) -> None:
        # The token buckets that limit failed logins: (user name, source) -> (tokens taken, time of the last update).
        self._buckets: OrderedDict[tuple[str, str], tuple[float, float]] = OrderedDict()
        self._ranks: OrderedDict[str, int] = OrderedDict()
        self.failures = 0
        self.refused = 0

    def wait_seconds(self, name: str, source: str, now: float) -> float:
        """Return the seconds until `source` may try to log in with this name again, or 0 if it may try now.

        Each call that returns more than 0 is counted in `refused`.
        """
        wait = max(0.0, (self._tokens_taken(name, source, now) + 1 - BURST) * SECONDS)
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
        bucket = min(self._tokens_taken(name, source, now) + 1, BURST), now
        self._remember(self._buckets, (name[:_MAX_CHARACTERS], source), bucket)
        self._remember(self._ranks, source, max(self.rank(source), 0) + 1)

    def succeeded(self, name: str, source: str) -> None:
        self._buckets.pop((name[:_MAX_CHARACTERS], source), None)
        self._remember(self._ranks, source, -1)

    def _tokens_taken(self, name: str, source: str, now: float) -> float:
        taken, updated_at = self._buckets.get((name[:_MAX_CHARACTERS], source), (0.0, now))
        return max(0.0, taken - (now - updated_at) / SECONDS)

    def _remember[K, V](self, records: OrderedDict[K, V], key: K, value: V) -> None:
        records[key] = value
        records.move_to_end(key)
        if len(records) > _MAX_RECORDS:
            records.popitem(last=False)
