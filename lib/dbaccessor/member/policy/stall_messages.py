"""Messages that tell an operator about stalled commits. Pure."""

from __future__ import annotations

from typing import Final

from dbaccessor.status import Stall

# The duration is rounded down to one of these, because each change to the status line triggers a charm hook.
_DURATIONS: Final = {3600: "1 h", 1800: "30 min", 600: "10 min", 300: "5 min", 120: "2 min", 60: "1 min", 30: "30 s"}
_MIB: Final = 1 << 20


def problem(stall: Stall) -> str:
    """Return how long commits have been stalled, and what is waiting."""
    duration = next((text for seconds, text in _DURATIONS.items() if stall.seconds >= seconds), "10 s")
    if stall.size_bytes >= _MIB // 10:
        cause = f"while replicating {stall.size_bytes / _MIB:.1f} MiB"
    else:
        cause = f"with {stall.entries} log {'entry' if stall.entries == 1 else 'entries'} waiting"
    return f"commits have stalled for over {duration} {cause}"


def remedy(leader: str, *, can_stop_leader: bool) -> str:
    """Return what to check. `can_stop_leader` means that the other voters would still have a quorum."""
    advice = f"check the network of {leader} (the leader) and the voters' disks"
    return f"{advice}; if that link is faulty, stop {leader}" if can_stop_leader else advice
