"""The random assignment of faults to cluster sizes: each fault occurs once, at a size where it is possible."""

from __future__ import annotations

from fault_run import nemesis


def test_faults_by_size_has_every_fault_once_and_single_unit_faults_at_its_ends():
    for seed in range(50):
        faults = nemesis.faults_by_size(seed)
        assert sorted(faults) == sorted(nemesis._EVERY)
        assert {faults[0], faults[-1]} <= set(nemesis._ALONE)


def test_faults_by_size_is_determined_by_its_seed():
    assert nemesis.faults_by_size(3) == nemesis.faults_by_size(3)
    assert len({tuple(nemesis.faults_by_size(seed)) for seed in range(10)}) > 5
