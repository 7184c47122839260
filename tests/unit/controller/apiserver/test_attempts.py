"""Failed logins are limited by user name and source, in bounded memory."""

from __future__ import annotations

import pytest

from controller.apiserver.attempts import BURST, SECONDS, Attempts

HERE, THERE = "10.0.0.1", "10.6.6.6"


def test_after_the_burst_there_is_one_try_for_each_interval():
    attempts = Attempts()

    for _ in range(BURST):
        assert attempts.wait_seconds("admin", HERE, 0) == 0
        attempts.failed("admin", HERE, 0)

    assert attempts.wait_seconds("admin", HERE, 0) == SECONDS
    assert attempts.wait_seconds("admin", HERE, 2) == pytest.approx(SECONDS - 2)
    assert attempts.wait_seconds("admin", HERE, SECONDS) == 0
    attempts.failed("admin", HERE, SECONDS)
    assert attempts.wait_seconds("admin", HERE, SECONDS) == SECONDS
    assert attempts.refused == 3


def test_failures_from_other_sources_do_not_limit_the_user():
    attempts = Attempts()
    for n in range(1000):
        for _ in range(BURST):
            attempts.failed("admin", f"10.6.{n // 250}.{n % 250}", 0)

    assert attempts.wait_seconds("admin", "10.6.0.0", 0) > 0
    assert attempts.wait_seconds("bob", "10.6.0.0", 0) == 0
    assert attempts.wait_seconds("admin", HERE, 0) == 0


def test_rank_counts_failures_since_the_last_success():
    attempts = Attempts()
    for name in ("admin", "bob", ""):
        attempts.failed(name, THERE, 0)
    assert (attempts.rank(THERE), attempts.rank(HERE)) == (3, 0)

    attempts.succeeded("bob", THERE)
    assert attempts.rank(THERE) == -1
    attempts.failed("bob", THERE, 0)
    assert attempts.rank(THERE) == 1


def test_successful_login_resets_the_failures():
    attempts = Attempts()
    for _ in range(BURST):
        attempts.failed("admin", HERE, 0)
    attempts.succeeded("admin", HERE)

    assert attempts.wait_seconds("admin", HERE, 0) == 0


def test_made_up_names_do_not_fill_memory(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("controller.apiserver.attempts._MAX_RECORDS", 100)
    attempts = Attempts()
    for n in range(1000):
        attempts.failed(f"{n}" * 1000, f"{n}", 0)

    assert len(attempts._buckets) == len(attempts._ranks) == 100
    assert all(len(name) <= 256 for name, _ in attempts._buckets)
