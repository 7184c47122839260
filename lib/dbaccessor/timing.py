"""Derives the timeouts for elections, handovers and leases from one setting, the network latency.

Dqlite derives its heartbeat interval (1.5 latencies) and its election timeout (random, 15 to 30 latencies) from that
setting. Our own durations are constant up to the default latency. Above it, those that `for_latency` sets grow in
proportion to the latency.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

LATENCY_DEFAULT_MS: Final = 60
# A node may need several attempts, a second apart, to connect to its leader and respond.
_MUTE_SECONDS = 5.0
# Before a member's data is replaced, the member is only considered absent after this much silence.
ABSENT_SECONDS = 10.0
# A member that has been silent for less than this may just be rebooting, so the charm does not suggest a repair yet.
REBOOT_SECONDS = 60.0
# A report that commits have stalled expires after this long, unless it is repeated.
STALL_REPORT_SECONDS = 5.0


@dataclass(frozen=True)
class Timing:
    """Durations in seconds. Build it with `for_latency`."""

    heartbeat_seconds: float
    election_seconds: float  # The longest election timeout.
    hold_seconds: float  # How long a fault must last before a voter is replaced, or a reconfiguration is forced.
    lag_seconds: float  # A member that takes this long to store an entry is considered unhealthy.
    # A stand-by that stores nothing for this long is replaced. A snapshot must fit in it.
    standby_timeout_seconds: float
    mute_seconds: float  # If a stand-by responds to no raft message for this long, its raft is considered stopped.
    refusing_seconds: float  # A node that refuses all of its leader's messages for this long is restarted.
    silence_seconds: float  # If a majority has heard nothing from the leader for this long, it elects another one.
    ask_seconds: float  # The timeout for asking a peer about its state, including the time to connect.
    reach_seconds: float  # The timeout for one TCP connect to another host.
    connect_seconds: float  # The timeout for opening a connection, including the handshake.
    # The same with TLS. A busy controller queues handshakes, and each caller that gives up makes the queue longer.
    connect_tls_seconds: float
    join_seconds: float
    handover_seconds: float
    watch_seconds: float = 0.5  # The interval at which all members are asked about their state.
    seen_seconds: float = 5.0  # A peer that was reached at most this long ago is presumed to be up.
    persist_seconds: float = 3.0  # How long to retry connecting to a peer that was reached within `seen_seconds`.
    starting_seconds: float = 10.0  # How long to retry connecting to a peer whose node is still starting.
    settle_seconds: float = 10.0  # How long the removal of a member may wait for its replacement.


def stretch(latency_ms: int) -> float:
    """Return the factor by which our default durations are scaled on a network with this latency."""
    return max(1.0, latency_ms / LATENCY_DEFAULT_MS)


def for_latency(latency_ms: int = LATENCY_DEFAULT_MS) -> Timing:
    """Return the durations for a network whose one-way latency is at most `latency_ms`."""
    latency = latency_ms / 1000
    factor = stretch(latency_ms)
    return Timing(
        heartbeat_seconds=1.5 * latency,
        election_seconds=30 * latency,
        hold_seconds=2.5 * factor,
        lag_seconds=7.5 * factor,
        standby_timeout_seconds=60 * factor,
        mute_seconds=_MUTE_SECONDS * factor,
        refusing_seconds=20 * factor,
        # Shorter than Dqlite's shortest election timeout (0.9 s) at the default latency, but longer at a low latency.
        silence_seconds=0.72 * factor,
        # Connecting takes two latencies, TLS two more, and a request and its response another two.
        ask_seconds=0.48 * factor,
        reach_seconds=0.2 * factor,
        connect_seconds=0.6 * factor,
        connect_tls_seconds=2 * factor,
        join_seconds=15 * factor,
        handover_seconds=5 * factor,
    )
