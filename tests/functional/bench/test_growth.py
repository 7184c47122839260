"""Runs the data growth benchmark with a small data set."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench import growth


@pytest.mark.long
def test_join_backup_and_restore_are_measured_for_each_size(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(growth, "_SIZES_MB", (1, 2))
    found: dict[str, list[float]] = {}

    growth.measure(lambda name, value: found.setdefault(name, []).append(value), tmp_path)

    times = {f"{name} at {size} MB, s" for name in ("join", "backup", "restore") for size in (1, 2)}
    assert times <= found.keys()
    assert len(found["join, longest pause of small writes, ms"]) == 2
    assert all(value > 0 for values in found.values() for value in values)
