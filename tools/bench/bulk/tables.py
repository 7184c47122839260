"""Renders the results of the bulk workloads as Markdown. Pure."""

from __future__ import annotations

import statistics
from collections.abc import Iterator

from bench.bulk import runs
from bench.bulk.catalogue import WORKLOADS
from bench.bulk.runs import LOCAL, REMOTE, SCALES
from bench.drivers import application
from bench.drivers.application import Values
from bench.numbers import paired_ratio


def markdown(values: Values, round_trip_ms: float) -> Iterator[str]:
    """Yield the lines of one round trip's table, if it was measured."""
    if not (achieved := values.get(application.round_trip_name(round_trip_ms))):
        return
    yield f"Added latency {round_trip_ms:g} ms (measured round trip {statistics.median(achieved):.2f} ms):"
    yield ""
    yield "| workload | usual size | baseline, ms | local | remote | target | growth |"
    yield "|---|---|---|---|---|---|---|"
    for label in WORKLOADS:
        if runs.name(label, SCALES[0], round_trip_ms, LOCAL) in values:
            yield f"| {' | '.join(_cells(values, label, round_trip_ms))} |"
    yield ""


def _cells(values: Values, label: str, round_trip_ms: float) -> Iterator[str]:
    work = WORKLOADS[label]
    max_ratio = work.max_delayed_ratio if round_trip_ms else work.max_ratio
    # For each side, the seconds of every round at each size that was measured.
    baseline, *ours = (
        [rounds for scale in SCALES if (rounds := values.get(runs.name(label, scale, round_trip_ms, side)))]
        for side in (work.baseline, LOCAL, REMOTE)
    )
    yield label
    yield f"{work.usual_size:,} {work.unit}"
    yield " / ".join(f"{1000 * statistics.median(rounds):,.0f}" for rounds in baseline)
    for sizes in ours:
        ratios = (paired_ratio(*pair)["median"] for pair in zip(sizes, baseline, strict=False))
        yield " / ".join(f"**{ratio:.2f}**" if max_ratio and ratio > max_ratio else f"{ratio:.2f}" for ratio in ratios)
    yield f"{max_ratio:g}" if max_ratio else ""
    growths = [statistics.median(sizes[1]) / statistics.median(sizes[0]) for sizes in ours if len(sizes) == len(SCALES)]
    yield f"{max(growths):.1f}" if growths else ""
