"""Runs the scale benchmark with a few models and agents."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench import agents, scale, table


@pytest.mark.long
@pytest.mark.timeout(600)
def test_scale_bench_measures_every_table_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(scale, "_REST_SECONDS", 1)
    monkeypatch.setattr(scale, "_IDLE_SECONDS", 1)
    monkeypatch.setattr(scale, "_KILLS", 1)
    monkeypatch.setattr(agents, "_SETTLE_SECONDS", 1)
    monkeypatch.setattr(agents, "_IDLE_SECONDS", 1)
    monkeypatch.setattr(agents, "_KILLS", 2)
    found: dict[str, float] = {}

    scale.measure(found.__setitem__, tmp_path, 6, 6, 2)

    for heading in ("Three controllers with many models", "Three controllers with many agents"):
        assert table.HEADINGS[heading].keys() <= found.keys()
