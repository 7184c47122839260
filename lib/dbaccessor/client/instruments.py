"""Counts the requests to each database: how many there were, how they ended, and how long they took.

Every request passes through this module, so it must be fast, and only increments plain numbers. A prometheus_client
counter would need a lock and six calls per increment. `dbaccessor.member.reporting.metrics` converts the numbers.
"""

from __future__ import annotations

import bisect
import time
from typing import Any

from dbaccessor import errors
from dbaccessor.client import stalls

# The histogram's bucket bounds in seconds. A local read on the leader takes 0.1 ms, and a failing call runs until its
# deadline.
_BUCKETS = (0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0)

# Error labels. "retryable" is Juju's term. Juju's `no-rows` label is omitted, because an empty result is not an error.
_ERRORS: dict[str, tuple[type[BaseException], ...]] = {
    "retryable": (errors.NotReady, errors.NotLeader),
    "indefinite": (errors.Indefinite,),
    "refused": (errors.Refused,),
    "unknown": (BaseException,),
}


class Durations:
    """A histogram. `counts` has the requests in each bucket (not cumulative). The last bucket has no upper limit."""

    def __init__(self) -> None:
        self.counts = [0] * (len(_BUCKETS) + 1)
        self.seconds = 0.0

    def observe(self, seconds: float) -> None:
        self.counts[bisect.bisect_left(_BUCKETS, seconds)] += 1
        self.seconds += seconds

    def buckets(self) -> list[tuple[str, float]]:
        """Return cumulative buckets for Prometheus: each bound, with the number of requests that took no longer."""
        buckets = []
        total = 0
        for bound, count in zip((*map(str, _BUCKETS), "+Inf"), self.counts, strict=True):
            total += count
            buckets.append((bound, float(total)))
        return buckets


class Namespace:
    """The metrics of one database. Update them only on the database's event loop. Any thread may read them."""

    def __init__(self) -> None:
        self.active = 0
        self.success = 0
        self.attempts = 0
        self.retries = 0
        self.queue = 0
        self.connections = 0
        self.errors = dict.fromkeys(_ERRORS, 0)
        self.succeeded = Durations()
        self.failed = Durations()
        self.last_ping_seconds = 0.0
        self.max_ping_seconds = 0.0
        self.last_ping_attempts = 0
        self.replaced = 0

    def report(self) -> dict[str, Any]:
        """Return this database's section of the dependency engine's report, with the keys that Juju uses."""
        return {
            "last-ping-duration": _duration(self.last_ping_seconds),
            "last-ping-attempts": self.last_ping_attempts,
            "max-ping-duration": _duration(self.max_ping_seconds),
            "db-replacements": self.replaced,
        }


class RequestMetrics:
    """Measures one request. Call `attempt` at the start of each attempt, and `answered` when a leader has responded.

    If the request times out while `connector` knows of stalled commits, the stall is added to its error.
    """

    def __init__(self, namespace: Namespace, connector: stalls.Source | None = None) -> None:
        self._connector = connector
        self._namespace = namespace
        self._attempts = 0
        self._started = 0.0

    def __enter__(self) -> RequestMetrics:
        self._started = time.perf_counter()
        self._namespace.active += 1
        return self

    def attempt(self) -> None:
        self._attempts += 1
        self._namespace.attempts += 1
        if self._attempts > 1:
            self._namespace.retries += 1

    def answered(self) -> None:
        namespace = self._namespace
        namespace.last_ping_seconds = seconds = time.perf_counter() - self._started
        namespace.last_ping_attempts = self._attempts
        if seconds > namespace.max_ping_seconds:
            namespace.max_ping_seconds = seconds

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        namespace = self._namespace
        seconds = time.perf_counter() - self._started
        namespace.active -= 1
        if error is None:
            namespace.success += 1
            namespace.succeeded.observe(seconds)
        else:
            namespace.errors[next(label for label, kinds in _ERRORS.items() if isinstance(error, kinds))] += 1
            namespace.failed.observe(seconds)
            if self._connector is not None:
                stalls.annotate(error, self._connector)


def _duration(seconds: float) -> str:
    """Format a duration as in Juju's reports: a number followed by its unit."""
    return f"{seconds * 1000:.3f}ms" if seconds < 1 else f"{seconds:.3f}s"
