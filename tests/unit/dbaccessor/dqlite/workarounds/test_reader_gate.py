"""When a client may begin a read transaction."""

import pytest

from dbaccessor.dqlite.workarounds import reader_gate
from dbaccessor.dqlite.workarounds.reader_gate import CLOSING_FRAMES, HUGE_FRAMES, Gate, Verdict


@pytest.fixture
def closed():
    gate = Gate()
    assert gate.admit(0, CLOSING_FRAMES - 1, [0], 1) is Verdict.ENTER
    assert gate.admit(0, CLOSING_FRAMES, [0], 1) is Verdict.COMMIT
    return gate


def test_waiting_clients_commit_in_turn_until_the_log_is_empty(closed):
    assert closed.admit(0.01, CLOSING_FRAMES, [0], 1) is Verdict.WAIT
    assert closed.admit(0.1, CLOSING_FRAMES, [], 0) is Verdict.COMMIT
    assert closed.admit(0.11, 0, [], 0) is Verdict.ENTER


def test_a_gate_that_does_not_help_opens_until_the_log_has_grown_again(closed):
    assert closed.admit(5, CLOSING_FRAMES + 100, [], 0) is Verdict.ENTER
    assert closed.admit(6, 2 * CLOSING_FRAMES, [], 0) is Verdict.COMMIT


def test_clients_wait_for_a_slow_reader_only_once_it_is_being_aborted(closed):
    assert closed.admit(3, HUGE_FRAMES - 1, [0], 1) is Verdict.ENTER
    assert closed.admit(3, HUGE_FRAMES, [0], 1) is Verdict.COMMIT


def test_the_readers_of_all_databases_have_a_limit():
    assert Gate().admit(0, 0, [], reader_gate.MAX_IN_ALL) is Verdict.CROWDED
