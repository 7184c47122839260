"""Computes the statistics in the benchmark's tables from individual durations. Pure."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from typing import Any


def percentile(sorted_values: Sequence[float], share: float) -> float:
    """Return the value that `share` (0 to 1) of the values do not exceed, without interpolating."""
    if not sorted_values:
        raise ValueError("no values")
    return sorted_values[min(len(sorted_values) - 1, int(share * len(sorted_values)))]


def summary(seconds_taken: Sequence[float], within_seconds: float) -> dict[str, Any]:
    """Return the rate and the latencies of calls. `seconds_taken` has each duration, `within_seconds` the total."""
    durations = sorted(seconds_taken)
    if not durations:
        return {"count": 0, "per_s": 0.0, "p50_ms": None, "p99_ms": None}
    return {
        "count": len(durations),
        "per_s": round(len(durations) / within_seconds, 1),
        "p50_ms": round(percentile(durations, 0.50) * 1000, 3),
        "p99_ms": round(percentile(durations, 0.99) * 1000, 3),
    }


def spread(values: Sequence[float]) -> dict[str, float]:
    """Return the median, the lowest and the highest of the results of several rounds."""
    return {"median": round(statistics.median(values), 3), "min": round(min(values), 3), "max": round(max(values), 3)}


def ratio(ours: Sequence[float], theirs: Sequence[float]) -> dict[str, float]:
    """Return ours/theirs by medians, and the lowest and the highest ratio of all pairs."""
    pairs = [a / b for a in ours for b in theirs if b]
    if not pairs or not statistics.median(theirs):
        raise ValueError("nothing to compare with")
    return {
        "median": round(statistics.median(ours) / statistics.median(theirs), 3),
        "min": round(min(pairs), 3),
        "max": round(max(pairs), 3),
    }


def paired_ratio(ours: Sequence[float], theirs: Sequence[float]) -> dict[str, float]:
    """Return the spread of the per-round ratios ours/theirs, which cancels out rounds where the machine was slow."""
    # After an aborted run, one side may lack the last round.
    return spread([one / other for one, other in zip(ours, theirs, strict=False)])
