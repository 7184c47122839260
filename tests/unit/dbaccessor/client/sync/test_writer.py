"""The deadlines of a write that waits for the lock."""

import time

import pytest

from dbaccessor.client.sync import writer


@pytest.mark.parametrize(
    ("wait_seconds", "lock_seconds", "request_seconds"), [(0.5, 60, 1.5), (0.5, 0.75, 0.75), (10, 10, 10), (10, 0, 10)]
)
def test_lock_request_outlasts_the_leaders_queue_only_within_the_lock_timeout(
    monkeypatch, wait_seconds, lock_seconds, request_seconds
):
    monkeypatch.setattr(time, "monotonic", lambda: 100.0)

    retries = writer._LockRetries(None, wait_seconds, lock_seconds)

    assert retries.lock_request_deadline() == 100 + request_seconds
