"""Whether a client is idle, or waits for the write lock, as derived from its bytes in chunks of any size."""

from __future__ import annotations

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.unanswered import Activity, PendingResponses
from dbaccessor.dqlite.protocol.wire import Request, RequestType
from fakes import fake_node

ASK = wire.encode(Request(RequestType.QUERY_SQL, (0, "SELECT 1")))
MEMBERS = wire.encode(Request(RequestType.CLUSTER, (1,)))


def marked(statement: str, mark: int) -> bytes:
    return wire.encode(Request(RequestType.EXEC_SQL, (0, statement), header_flag=mark))


BEGIN, COMMIT = marked("BEGIN IMMEDIATE", wire.LOCKS), marked("COMMIT", wire.UNLOCKS)


class Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


class Talk:
    """A client's requests and the node's responses, cut into chunks of `step` bytes."""

    def __init__(self, step: int = 1 << 20) -> None:
        self.clock = Clock()
        self.owed = PendingResponses(self.clock)
        self._step = step
        self.ask(wire.HELLO)

    def ask(self, data: bytes) -> None:
        for at in range(0, len(data), self._step):
            self.owed.asked(memoryview(data)[at : at + self._step])

    def answer(self, data: bytes) -> None:
        for at in range(0, len(data), self._step):
            self.owed.answered(memoryview(data)[at : at + self._step])

    def idle_after(self, seconds: float) -> float:
        self.clock.now += seconds
        return self.owed.idle_seconds


@pytest.mark.parametrize("step", [1, 7, 8, 9, 1 << 20])
def test_client_is_idle_once_every_request_is_fully_answered(step: int):
    talk = Talk(step)
    talk.ask(ASK)
    assert talk.idle_after(100) == 0
    talk.answer(fake_node.rows(1, 2, done=False))
    assert talk.idle_after(100) == 0
    talk.answer(fake_node.rows(3))
    assert talk.idle_after(20) == 20
    talk.ask(ASK)
    assert talk.idle_after(100) == 0


def test_client_is_not_idle_until_both_pipelined_requests_are_answered():
    talk = Talk()
    talk.ask(MEMBERS + ASK)
    talk.answer(fake_node.members((7, "controller-0-7", 0)))
    assert talk.idle_after(100) == 0
    talk.answer(fake_node.failure(errors.ERROR))
    assert talk.idle_after(20) == 20


def test_silent_client_or_half_a_request_counts_as_idle():
    talk = Talk()
    assert talk.idle_after(20) == 20
    talk.ask(ASK[:-1])
    assert talk.idle_after(20) == 20


def test_client_with_unparsable_traffic_is_never_idle():
    talk = Talk()
    talk.answer(bytes(1 << 20))
    assert talk.idle_after(100) == 0


def test_restart_idle_clock_resets_the_idle_time():
    talk = Talk()
    talk.ask(ASK)
    talk.answer(fake_node.rows(1))
    talk.idle_after(20)
    talk.owed.restart_idle_clock()
    assert talk.idle_after(5) == 5


@pytest.mark.parametrize("step", [1, 1 << 20])
def test_write_lock_is_awaited_until_begin_and_held_until_commit(step: int):
    talk = Talk(step)
    for _ in range(2):  # Before 1.18.2, a node does not let BEGIN wait, but refuses it.
        talk.ask(BEGIN)
        talk.clock.now += 1
        talk.answer(fake_node.failure(errors.BUSY))
    assert (talk.owed.lock_wait_seconds, talk.owed.holds_lock) == (2, False)
    talk.ask(BEGIN)
    talk.answer(fake_node.result())
    assert (talk.owed.lock_wait_seconds, talk.owed.holds_lock) == (0, True)
    talk.ask(ASK)
    talk.answer(fake_node.rows(1))
    assert talk.owed.holds_lock
    talk.ask(COMMIT)
    talk.answer(fake_node.result())
    assert (talk.owed.lock_wait_seconds, talk.owed.holds_lock) == (0, False)


def test_shared_write_waits_for_the_lock_and_never_holds_it():
    talk = Talk()
    talk.ask(wire.encode(wire.Request(wire.RequestType.EXEC_SQL, (0, "SHARE"), header_flag=wire.SHARES)))
    talk.clock.now += 1
    assert talk.owed.lock_wait_seconds == 1
    talk.answer(fake_node.result())
    assert (talk.owed.lock_wait_seconds, talk.owed.holds_lock, talk.owed.has_just_begun) == (0, False, False)


def test_query_between_two_attempts_does_not_end_the_wait_for_the_lock():
    talk = Talk()
    talk.ask(BEGIN)
    talk.answer(fake_node.failure(errors.BUSY))
    talk.ask(ASK)
    talk.answer(fake_node.rows(1))

    assert not talk.owed.holds_lock


@pytest.mark.parametrize(("begin", "activity"), [(BEGIN, Activity.WRITING), (marked("BEGIN", 0), Activity.READING)])
def test_transaction_lasts_from_the_begin_response_until_the_commit_response(begin: bytes, activity: Activity):
    talk = Talk()
    talk.ask(begin)
    talk.clock.now += 1
    assert talk.owed.activity is Activity.IDLE
    talk.answer(fake_node.result())
    assert talk.owed.has_just_begun
    assert talk.owed.activity is activity
    talk.ask(COMMIT)
    assert talk.owed.activity is Activity.ENDING
    talk.answer(fake_node.result())
    assert not talk.owed.has_just_begun
    assert talk.owed.activity is Activity.IDLE


def test_transaction_stays_open_after_a_deferred_constraint_fails_its_commit():
    talk = Talk()
    talk.ask(BEGIN)
    talk.answer(fake_node.result())
    talk.ask(COMMIT)
    talk.answer(fake_node.failure(errors.FOREIGN_KEY, "FOREIGN KEY constraint failed"))

    assert talk.owed.holds_lock
    assert talk.owed.activity is Activity.WRITING


def test_silent_transaction_of_a_closed_client_delays_no_stop():
    talk = Talk()
    for request in (BEGIN, marked("", wire.BUSY_LIMIT)):
        talk.ask(request)
        talk.answer(fake_node.result())
    assert talk.owed.activity is Activity.WRITING

    talk.clock.now += 1

    assert talk.owed.activity is Activity.IDLE
    assert talk.owed.holds_lock


def test_only_a_slow_query_counts_as_activity():
    talk = Talk()
    talk.ask(ASK)
    assert talk.owed.activity is Activity.IDLE
    talk.clock.now += 1
    assert talk.owed.activity is Activity.READING
