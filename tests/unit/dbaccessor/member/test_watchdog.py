"""The watchdog on a kernel that refuses its timers."""

import ctypes
from unittest.mock import MagicMock

from dbaccessor.member import watchdog


def test_member_without_a_cpu_timer_warns_and_continues(monkeypatch, caplog):
    libc = MagicMock()
    libc.__getitem__.return_value = 0
    libc.timer_create.return_value = -1
    monkeypatch.setattr(ctypes, "PyDLL", lambda *_, **__: libc)
    monkeypatch.setattr(watchdog, "_timer", None)

    watchdog.enable()
    watchdog.suspend()

    assert "without a watchdog" in caplog.text
    libc.timer_settime.assert_not_called()
