"""The progress line appears on a terminal, and nowhere else."""

import contextlib
import os

from dbaccessor.backup import progress


def test_a_terminal_shows_the_step_and_is_left_clean(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(progress, "_REDRAW_SECONDS", 0.01)
    screen, terminal = os.openpty()
    seen = b""
    with os.fdopen(screen), os.fdopen(terminal, "w") as stderr, contextlib.redirect_stderr(stderr):
        with progress.on_terminal("waiting") as shown:
            shown.set("copying", 1 << 20, 4 << 20)
            while b"copying" not in seen:
                seen += os.read(screen, 1000)
        print("done", file=stderr)
        while b"done" not in seen:
            seen += os.read(screen, 1000)

    assert b"copying: 25% of 4.0 MiB (" in seen
    assert b"\r\x1b[Kdone" in seen


def test_a_log_gets_no_progress(capfd):
    with progress.on_terminal("waiting"):
        pass

    assert capfd.readouterr().err == ""
