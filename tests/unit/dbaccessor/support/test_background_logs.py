"""A program's stalled log handler doesn't block the threads that supervise its member."""

import logging
import subprocess
import sys
import threading

import pytest

from dbaccessor.support import background_logs
from injection.log_pipe import LogPipe
from system import preloaded


def test_records_that_a_stalled_handler_misses_are_counted(caplog, monkeypatch):
    stalled, resumed = threading.Event(), threading.Event()
    monkeypatch.setattr(caplog.handler, "filters", [lambda _: stalled.set() or resumed.wait(30)])
    log = background_logs.watch(logging.getLogger("dbaccessor.stalled"))

    with background_logs.deferred():
        log.warning("first")
        assert stalled.wait(30)
        for _ in range(background_logs._MAX_RECORDS + 7):
            log.warning("later")
    resumed.set()
    background_logs.flush(30)

    assert caplog.messages[1].startswith("7 log lines were dropped")
    assert caplog.messages.count("later") == background_logs._MAX_RECORDS


@pytest.mark.parametrize("setup", ["pass", "logging.basicConfig()"], ids=["no handler", "stream handler"])
def test_program_exits_although_its_stderr_is_stalled(tmp_path, setup):
    program = f"""
import logging
from dbaccessor.support import background_logs
{setup}
with background_logs.deferred():
    background_logs.watch(logging.getLogger("dbaccessor.stalled")).warning("the member has crashed")
background_logs.flush(0.3)
"""

    with LogPipe(tmp_path / "log") as log, log.stalled(), log.path.open("wb") as stderr:
        done = subprocess.run([sys.executable, "-c", program], env=preloaded.environment(), stderr=stderr, timeout=30)

    assert done.returncode == 0
