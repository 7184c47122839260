"""bench.cutoff: the medians that the fault runs' measure returns."""

from __future__ import annotations

import json
import subprocess
from types import SimpleNamespace

import pytest

from bench import cutoff


def test_both_medians_are_taken_from_the_measures_document(monkeypatch: pytest.MonkeyPatch):
    said = {cutoff.NAME: {"unit": "ms", "normal": 5.17, "slowed": 5.42, "ratio": 1.05, "load": [0, 0, 0]}}
    done = subprocess.CompletedProcess([], returncode=0, stdout=json.dumps(said))
    monkeypatch.setattr(cutoff, "subprocess", SimpleNamespace(run=lambda *_, **__: done))

    assert cutoff.measure() == (5.17, 5.42)


def test_cutoff_name_is_a_measure_of_the_fault_runs():
    from fault_run import measure

    assert cutoff.NAME in measure.MEASURES
