"""The benchmark's medians, percentiles and ratios."""

from __future__ import annotations

import pytest

from bench import numbers


def test_a_percentile_is_one_of_the_values():
    values = [float(n) for n in range(1, 101)]
    assert numbers.percentile(values, 0.5) == 51.0
    assert numbers.percentile(values, 0.99) == 100.0
    assert numbers.percentile([7.0], 0.99) == 7.0
    with pytest.raises(ValueError, match="no values"):
        numbers.percentile([], 0.5)


def test_summary_of_unsorted_latencies_has_count_rate_and_percentiles():
    found = numbers.summary([0.003, 0.001, 0.002], 0.5)
    assert found == {"count": 3, "per_s": 6.0, "p50_ms": 2.0, "p99_ms": 3.0}
    assert numbers.summary([], 1)["per_s"] == 0


def test_a_ratio_shows_its_worst_and_best_pairing():
    assert numbers.ratio([4.0, 6.0], [2.0, 3.0]) == {"median": 2.0, "min": 1.333, "max": 3.0}
    with pytest.raises(ValueError, match="nothing"):
        numbers.ratio([1.0], [])


def test_a_spread_is_median_lowest_and_highest():
    assert numbers.spread([3.0, 1.0, 2.0]) == {"median": 2.0, "min": 1.0, "max": 3.0}


def test_a_paired_ratio_cancels_a_slow_round_and_ignores_an_unfinished_one():
    assert numbers.paired_ratio([40, 4, 60, 9], [100, 10, 100]) == {"median": 0.4, "min": 0.4, "max": 0.6}
