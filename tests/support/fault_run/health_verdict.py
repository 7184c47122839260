"""Checks that the members' reported health agrees with the clients' writes. No I/O."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

_STALL_SECONDS = 20
_HEALTHY_SECONDS = 5
_CLEAR_SECONDS = 10
# A pause this long justifies a reported stall. It is below the members' threshold, because a slow link can delay the
# acknowledgement of the last commit.
_MIN_PAUSE_SECONDS = 5

Sample = Mapping[str, Any]
Pause = tuple[float, float]


def problems(samples: Sequence[Sample], write_times: Iterable[float]) -> list[str]:
    """Compare the `health` events with the times at which writes were acknowledged."""
    if not samples:
        return []
    sample_times = [sample["at"] for sample in samples]
    times = sorted([min(sample_times), *write_times, max(sample_times)])
    pauses = [(start, end) for start, end in itertools.pairwise(times) if end - start >= _MIN_PAUSE_SECONDS]
    findings = []
    for member in sorted({sample["member"] for sample in samples}):
        own_samples = [sample for sample in samples if sample["member"] == member]
        results = [_hidden_stall(own_samples, pauses), _false_stall(own_samples, pauses)]
        findings += [f"member {member} {problem}" for problem in results if problem]
    return findings


def _hidden_stall(samples: Sequence[Sample], pauses: Sequence[Pause]) -> str | None:
    for health, streak in itertools.groupby(samples, lambda sample: sample["health"]):
        times = [sample["at"] for sample in streak]
        for start, end in pauses:
            at = max(start + _STALL_SECONDS, times[0] + _HEALTHY_SECONDS)
            if health == "healthy" and at <= min(end, times[-1]):
                return f"reported healthy at {at:.1f}, although writes stalled from {start:.1f} to {end:.1f}"
    return None


def _false_stall(samples: Sequence[Sample], pauses: Sequence[Pause]) -> str | None:
    for sample in samples:
        at = sample["at"]
        if sample["stall"] and not any(start <= at < end + _CLEAR_SECONDS for start, end in pauses):
            return f"reported a stall at {at:.1f}, although writes had been succeeding for {_CLEAR_SECONDS} s"
    return None
