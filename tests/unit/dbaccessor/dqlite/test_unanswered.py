"""Who is owed an answer, or waits for the write lock: told from the bytes that pass, in pieces of any size."""

from __future__ import annotations

import pytest

import fakenode
from dbaccessor.dqlite import wire
from dbaccessor.dqlite.unanswered import PendingResponses
from dbaccessor.dqlite.wire import Request, RequestType

ASK = wire.encode(Request(RequestType.QUERY_SQL, (0, "SELECT 1")))
MEMBERS = wire.encode(Request(RequestType.CLUSTER, (1,)))


def marked(statement: str, mark: int) -> bytes:
    return wire.encode(Request(RequestType.EXEC_SQL, (0, statement), mark=mark))


BEGIN, COMMIT = marked("BEGIN IMMEDIATE", wire.LOCKS), marked("COMMIT", wire.UNLOCKS)


class Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


class Talk:
    """A conversation, cut into pieces of `step` bytes."""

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
def test_a_client_is_idle_once_every_question_is_answered_to_its_end(step: int):
    talk = Talk(step)
    talk.ask(ASK)
    assert talk.idle_after(100) == 0
    talk.answer(fakenode.rows(1, 2, done=False))
    assert talk.idle_after(100) == 0
    talk.answer(fakenode.rows(3))
    assert talk.idle_after(20) == 20
    talk.ask(ASK)
    assert talk.idle_after(100) == 0


def test_of_two_questions_sent_at_once_the_answer_to_the_first_is_not_all():
    talk = Talk()
    talk.ask(MEMBERS + ASK)
    talk.answer(fakenode.members((7, "controller-0-7", 0)))
    assert talk.idle_after(100) == 0
    talk.answer(fakenode.failure(1))
    assert talk.idle_after(20) == 20


def test_a_client_that_says_nothing_or_stops_in_the_middle_of_a_question_is_idle():
    talk = Talk()
    assert talk.idle_after(20) == 20
    talk.ask(ASK[:-1])
    assert talk.idle_after(20) == 20


def test_whose_talk_is_not_understood_is_never_called_idle():
    talk = Talk()
    talk.answer(bytes(1 << 20))
    assert talk.idle_after(100) == 0


def test_while_the_client_still_takes_what_it_was_sent_it_is_not_idle():
    talk = Talk()
    talk.ask(ASK)
    talk.answer(fakenode.rows(1))
    talk.idle_after(20)
    talk.owed.restart_idle_clock()
    assert talk.idle_after(5) == 5


@pytest.mark.parametrize("step", [1, 1 << 20])
def test_the_write_lock_is_waited_for_until_begin_succeeds_and_held_until_the_commit(step: int):
    talk = Talk(step)
    for _ in range(2):  # Before 1.18.2, a node does not let BEGIN wait, but refuses it.
        talk.ask(BEGIN)
        talk.clock.now += 1
        talk.answer(fakenode.failure(5))
    assert (talk.owed.lock_wait_seconds, talk.owed.holds_lock) == (2, False)
    talk.ask(BEGIN)
    talk.answer(fakenode.result())
    assert (talk.owed.lock_wait_seconds, talk.owed.holds_lock) == (0, True)
    talk.ask(ASK)
    talk.answer(fakenode.rows(1))
    assert talk.owed.holds_lock
    talk.ask(COMMIT)
    talk.answer(fakenode.result())
    assert (talk.owed.lock_wait_seconds, talk.owed.holds_lock) == (0, False)
