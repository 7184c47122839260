"""bench.promises: how measurements are judged against the promised bounds."""

from __future__ import annotations

import pytest

from bench import promises
from bench.promises import Promise

SLOW = Promise("a write, ms", "at most", 10, "ms")
RATIO = Promise("ours / theirs", "at least", 2, "times", needs=("theirs", "theirs, 500 clients"))
LEASE = Promise("a lease, s", "less than", 1, "s", always=True)


def spread(median: float, least: float | None = None, most: float | None = None) -> dict[str, float]:
    return {"median": median, "min": median if least is None else least, "max": median if most is None else most}


def judged(promise: Promise, found: dict[str, float] | None, **skipped: str) -> promises.Verdict:
    (verdict,) = promises.judge({promise.of: found} if found else {}, skipped, [promise])
    return verdict


@pytest.mark.parametrize(
    ("promise", "value", "outcome"),
    [
        (SLOW, 9.9, "met"),
        (SLOW, 10, "met"),
        (SLOW, 10.001, "not met"),
        (RATIO, 2.5, "met"),
        (RATIO, 2, "met"),
        (RATIO, 1.999, "not met"),
        (LEASE, 0.999, "met"),
        (LEASE, 1, "not met"),
    ],
)
def test_a_bound_holds_in_its_own_direction(promise: Promise, value: float, outcome: str):
    verdict = judged(promise, spread(value))

    assert (verdict.outcome, verdict.value, verdict.failed) == (outcome, value, outcome == "not met")
    assert not verdict.median_alone


@pytest.mark.parametrize(
    ("promise", "found"), [(SLOW, spread(9, least=3, most=30)), (RATIO, spread(2.2, least=1.4, most=3))]
)
def test_median_decides_and_verdict_notes_a_failing_worst_round(promise, found):
    verdict = judged(promise, found)

    assert (verdict.outcome, verdict.value, verdict.median_alone) == ("met", found["median"], True)
    assert not verdict.failed


def test_verdict_has_no_remark_if_every_round_meets_the_bound():
    assert not judged(SLOW, spread(9, least=1, most=10)).median_alone
    assert not judged(RATIO, spread(2.2, least=2, most=9)).median_alone


def test_promise_with_always_is_judged_by_the_worst_round():
    verdict = judged(LEASE, spread(0.03, least=0.02, most=1.4))

    assert (verdict.outcome, verdict.value) == ("not met", 1.4)


def test_unmeasured_promise_fails_unless_it_has_an_excuse():
    assert judged(RATIO, None).outcome == judged(RATIO, None, theirs="not installed").outcome == "not measured"
    assert judged(RATIO, None).failed
    assert judged(RATIO, None, another="not installed").failed
    for reason in ({"theirs": "not installed"}, {"theirs, 500 clients": "it gave up"}):
        verdict = judged(RATIO, None, **reason)
        assert not verdict.failed
        assert [verdict.excuse] == list(reason.values())


def test_measured_promise_is_judged_despite_a_later_skip():
    assert judged(RATIO, spread(1), **{"theirs, 500 clients": "it gave up"}).failed
