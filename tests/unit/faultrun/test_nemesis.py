"""The random order of a journey's faults: each fault once, at a point where it is possible."""

from __future__ import annotations

from faultrun import nemesis


def test_journey_has_every_fault_once_and_single_unit_faults_at_its_ends():
    for seed in range(50):
        faults = nemesis.journey(seed)
        assert sorted(faults) == sorted(nemesis._EVERY)
        assert {faults[0], faults[-1]} <= set(nemesis._ALONE)


def test_journey_is_determined_by_its_seed():
    assert nemesis.journey(3) == nemesis.journey(3)
    assert len({tuple(nemesis.journey(seed)) for seed in range(10)}) > 5
