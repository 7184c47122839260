"""A program's stalled log handler doesn't block the threads that supervise its member."""

import logging
import threading

from dbaccessor.client.sync import background_logs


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
