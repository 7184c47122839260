"""A long-running build step is reported repeatedly."""

import queue

from engine import progress


def test_the_current_step_is_repeated(monkeypatch):
    monkeypatch.setattr(progress, "_REPEAT_SECONDS", 0.01)
    lines = queue.Queue()
    said = iter(lambda: lines.get(timeout=20), None)

    with progress.steps(lines.put, "waiting") as begin:
        assert "still waiting" in next(said)
        begin("compiling")
        assert "compiling" in said
        assert any("still compiling" in line for line in said)
