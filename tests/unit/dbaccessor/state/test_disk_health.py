"""`Disk` reports a disk that refuses writes or never finishes them."""

from __future__ import annotations

import errno
import os
import threading
import time

import pytest

from dbaccessor.state import disk_health
from dbaccessor.state.disk_health import Disk
from message_facts import has_facts


@pytest.fixture(autouse=True)
def _without_pauses(monkeypatch):
    monkeypatch.setattr(disk_health, "_WRITE_PERIOD_SECONDS", 0.0)


def poll_until(disk, holds):
    deadline = time.monotonic() + 30
    while not holds():
        assert time.monotonic() < deadline, disk.fault
        disk.poll()
        time.sleep(0.001)


def failing_with(monkeypatch, number):
    calls = []

    def fail(_):
        calls.append(number)
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fdatasync", fail)
    return calls


def test_failed_write_is_a_fault_until_a_write_succeeds(tmp_path, monkeypatch):
    disk = Disk(tmp_path)
    with monkeypatch.context() as broken:
        failing_with(broken, errno.EROFS)
        poll_until(disk, lambda: disk.fault)
    assert has_facts(disk.problem, tmp_path, "rejects writes", "Read-only file system")

    poll_until(disk, lambda: disk.fault is None)
    assert list(tmp_path.iterdir()) == []


def test_running_out_of_file_descriptors_is_not_a_disk_fault(tmp_path, monkeypatch):
    disk, calls = Disk(tmp_path), failing_with(monkeypatch, errno.EMFILE)

    poll_until(disk, lambda: len(calls) > 1)

    assert disk.fault is None


def test_a_write_that_hangs_is_a_fault_and_blocks_one_thread_only(tmp_path, monkeypatch):
    disk, thawed, calls = Disk(tmp_path), threading.Event(), []
    monkeypatch.setattr(os, "fdatasync", lambda _: (calls.append(1), thawed.wait(30)))
    monkeypatch.setattr(disk_health, "_HANG_SECONDS", 0.05)

    poll_until(disk, lambda: disk.fault and calls)
    assert "hangs" in disk.problem
    assert len(calls) == 1

    thawed.set()
    poll_until(disk, lambda: disk.fault is None)


def test_retry_after_a_failed_write_waits_until_the_disk_accepts_writes(tmp_path, monkeypatch):
    now = 0.0
    disk = Disk(tmp_path, lambda: now)
    disk.record_failure("write: i/o error")
    with monkeypatch.context() as broken:
        failing_with(broken, errno.EIO)
        now = 3600.0
        assert not disk.is_retry_due
        poll_until(disk, lambda: "rejects writes" in (disk.problem or ""))
        assert not disk.is_retry_due

    poll_until(disk, lambda: disk.is_retry_due)
    assert has_facts(disk.problem, tmp_path, "failed", "write: i/o error")

    disk.record_start()
    disk.poll()
    assert (disk.fault, disk.is_retry_due) == (None, False)


def test_pause_doubles_while_the_node_fails_although_the_checks_pass(tmp_path, monkeypatch):
    now, pauses, calls = 0.0, [], []
    monkeypatch.setattr(os, "fdatasync", calls.append)
    disk = Disk(tmp_path, lambda: now)

    for gap in (0, 0, 0, 0, 0, 0, 0, 0, 61):
        now = failed_at = now + gap
        disk.record_failure("install snapshot")
        calls.clear()
        poll_until(disk, lambda: len(calls) > 2)
        while not disk.is_retry_due and now < failed_at + 100:
            now += 0.5
        pauses.append(now - failed_at)
        disk.record_start()

    assert pauses == [0.5, 1, 2, 4, 8, 16, 30, 30, 0.5]


def test_checks_need_no_new_thread_and_end_with_their_disk(tmp_path, monkeypatch):
    disk, calls = Disk(tmp_path), failing_with(monkeypatch, errno.ENOMEM)
    disk.poll()
    writer = disk._writer
    monkeypatch.setattr(threading.Thread, "start", lambda _: pytest.fail("a thread was started"))

    poll_until(disk, lambda: len(calls) > 3)

    del disk
    writer.join(30)
    assert not writer.is_alive()
