"""bench.cutoff: whether a peer can be cut off here, and the medians that the fault runs' measure returns."""

from __future__ import annotations

import json
import subprocess
from types import SimpleNamespace

import pytest

from bench import cutoff


def program(returncode: int, stdout: str = "", stderr: str = "") -> SimpleNamespace:
    """Stand in for the subprocess module: every program ends with this result."""
    return SimpleNamespace(run=lambda words, **_: subprocess.CompletedProcess(words, returncode, stdout, stderr))


def test_available_names_the_missing_tools(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(cutoff.shutil, "which", lambda tool: None if tool in ("nft", "ip") else f"/usr/bin/{tool}")

    assert cutoff.available() == "ip and nft not found: scripts/setup --runtime installs them"


def test_available_says_why_unshare_is_not_permitted(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(cutoff.shutil, "which", lambda tool: f"/usr/bin/{tool}")
    monkeypatch.setattr(cutoff, "subprocess", program(1, stderr="unshare: not permitted\n"))

    assert cutoff.available() == "no network of its own with DROP in it: unshare: not permitted"


def test_both_medians_are_taken_from_the_measures_document(monkeypatch: pytest.MonkeyPatch):
    said = {"black-holed-peer": {"unit": "ms", "normal": 5.17, "slowed": 5.42, "ratio": 1.05, "load": [0, 0, 0]}}
    monkeypatch.setattr(cutoff, "subprocess", program(0, json.dumps(said)))

    assert cutoff.measure() == (5.17, 5.42)


def test_failed_measure_raises_bench_error_with_its_stderr(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(cutoff, "subprocess", program(1, stderr="TimeoutError: three voters again"))

    with pytest.raises(cutoff.BenchError, match="three voters again"):
        cutoff.measure()


def test_cutoff_name_is_a_measure_of_the_fault_runs():
    from fault_run import measure

    assert cutoff.NAME in measure.MEASURES
