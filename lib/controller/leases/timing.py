"""`Timing` holds all the durations that leases depend on, and checks that they are consistent.

The durations guarantee that once a holder's process has exited, another controller holds the lease within the lease's
duration plus one second. The extra second is needed because an observer measures the duration from when it first *saw*
the last renewal, which can be up to one poll late, and one failover later if the holder was also the database leader.

If the database leader's machine vanishes, its connections are not closed, and the members only notice after a timeout
(`dbaccessor.timing`). This may also delay a takeover. Holders that are still running keep their leases, because the
default duration is longer than two election timeouts.

The holder's margin does not have to cover the hold time (`dbaccessor.timing`), which would delay every takeover by
2.6 s. A controller that continues alone first waits for the hold time, and then for a full lease duration in the new
epoch. It therefore takes over a 5 s lease after 7.5 s at the earliest, whereas a partitioned holder has stopped after
4.745 s. Nor does the hold time have to grow with the election timeout: it starts when the leader is lost, and members
keep responding during an election.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from dbaccessor import timing as database

DURATION_SECONDS: Final = 5.0
FAILOVER_SECONDS: Final = 0.6

_MIN_MARGIN_SECONDS: Final = 0.25
# Even the shortest lease leaves this much time for a renewal, in addition to a failover and the margin.
_MIN_RENEWAL_SECONDS: Final = 0.6
_MARGIN_FRACTION: Final = 0.001
_RENEW_FRACTION: Final = 0.2
_MAX_SECONDS: Final = 3600.0


@dataclass(frozen=True)
class Timing:
    """Durations in seconds, from `for_latency`. Raises ValueError if they are inconsistent."""

    duration_seconds: float  # How long a lease lasts without a renewal, unless its claim asks for another duration.
    poll_seconds: float  # The polling interval while a worker is waiting for a lease.
    failover_seconds: float  # How long the database may have no leader after the leader's process exits.
    silence_seconds: float  # How long there may be no leader after its machine vanished: two election timeouts.
    attempt_seconds: float  # How long to wait for a renewal's response before sending the next one.
    claim_seconds: float  # How long to keep retrying a claim that fails.
    stop_seconds: float  # How long the lease manager may take to release its leases when it stops.

    def __post_init__(self) -> None:
        duration = self.duration_seconds
        renew = self.renew_seconds(duration)
        margin = self.margin_seconds(duration)
        worst_case_seconds = renew + max(2 * self.attempt(duration) + self.failover_seconds, self.silence_seconds)
        if worst_case_seconds + margin > duration:
            raise ValueError(
                f"a lease of {duration:g} s is too short: if a renewal hangs and the leader dies, the next renewal may "
                f"come only after {worst_case_seconds:g} s, and the holder stops {margin:g} s before the lease ends"
            )
        if not self.poll_seconds <= 0.25:
            raise ValueError("poll_seconds is too long: a free lease must be noticed within 0.25 s")
        if not self.shortest_seconds <= duration <= _MAX_SECONDS:
            raise ValueError(f"a duration of {duration:g} s is out of range")

    @property
    def shortest_seconds(self) -> float:
        """The shortest allowed lease duration. A shorter lease could expire during a database failover."""
        return self.failover_seconds + _MIN_RENEWAL_SECONDS + _MIN_MARGIN_SECONDS

    @property
    def longest_seconds(self) -> float:
        return _MAX_SECONDS

    @staticmethod
    def margin_seconds(duration_seconds: float) -> float:
        """Return how long before expiry the holder stops its workers, to allow for slow stops and clock drift."""
        return _MIN_MARGIN_SECONDS + _MARGIN_FRACTION * duration_seconds

    @staticmethod
    def renew_seconds(duration_seconds: float) -> float:
        return _RENEW_FRACTION * duration_seconds

    def attempt(self, duration_seconds: float) -> float:
        """Return the timeout for one request for a lease of this duration."""
        return min(self.attempt_seconds, _RENEW_FRACTION * duration_seconds)


def for_latency(latency_ms: int = database.LATENCY_DEFAULT_MS, lease_seconds: float = DURATION_SECONDS) -> Timing:
    """Return the durations for a network in which a message takes up to `latency_ms` one way.

    A lease lasts `lease_seconds`, or longer if it needs that to survive two elections on such a network. While an
    operator changes these settings, controllers may use different durations: each lease's row specifies which one
    applies.
    """
    scale = database.stretch(latency_ms)
    return Timing(
        duration_seconds=max(lease_seconds, DURATION_SECONDS * scale),
        poll_seconds=0.25,
        failover_seconds=FAILOVER_SECONDS * scale,
        silence_seconds=2 * database.for_latency(latency_ms).election_seconds,
        attempt_seconds=scale,
        claim_seconds=10 * scale,
        stop_seconds=2 * scale,
    )
