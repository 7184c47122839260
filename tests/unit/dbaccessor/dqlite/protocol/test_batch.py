"""A batch's write, query and COMMIT, sent together: which failures are `Refused`, `NotReady` or `Indefinite`."""

from __future__ import annotations

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.protocol.connection import Connection
from fakes import fake_node
from fakes.fake_node import END, SILENCE, FakeNode, Request, always, failure, hold, rows

WRITE, ASK = "INSERT INTO t SELECT value FROM json_each(?)", "SELECT n FROM t, json_each(?)"
TOGETHER = f"BEGIN IMMEDIATE; {WRITE}"


def test_batch_written_outside_a_transaction_raises_indefinite():
    """The transaction ended before COMMIT, so the write may have persisted or not."""

    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.Indefinite, match="no transaction is active"):
            await connection.group(WRITE, ASK, "[]")
        assert not connection.usable

    def ended_between(asked: Request) -> object:
        if asked.text == "COMMIT":
            return failure(errors.ERROR, "no transaction is active")
        return fake_node.result(0, 1) if asked.text == TOGETHER else rows(7)

    hold(play, ended_between)


BEGIN_FAILED = failure(errors.BUSY, "database is locked")
NOT_OPEN = failure(errors.NOT_FOUND, "no database opened")


@pytest.mark.parametrize("code", [errors.NOT_FOUND, errors.INTERRUPT, errors.NOT_LEADER, errors.LEADERSHIP_LOST])
def test_batch_with_three_failures_is_indefinite_only_for_leadership_lost(code: int):
    """A node that lost and regained leadership has closed the database: all three requests fail alike."""

    async def play(node: FakeNode, connection: Connection) -> None:
        doubt = code == errors.LEADERSHIP_LOST
        with pytest.raises(errors.Indefinite if doubt else (errors.NotReady, errors.NotLeader)):
            await connection.group(WRITE, ASK, "[]")

    hold(play, always(failure(code)))


@pytest.mark.parametrize(
    "asked_then",
    [failure(errors.LEADERSHIP_LOST, "leadership lost"), NOT_OPEN, fake_node.EMPTY, rows(7, done=False), END, SILENCE],
    ids=["leadership lost", "not open", "nonsense", "a part", "end", "silence"],
)
@pytest.mark.parametrize("written", [BEGIN_FAILED, NOT_OPEN], ids=["begin failed", "not open"])
def test_unwritten_batch_raises_not_ready_regardless_of_later_responses(written: bytes, asked_then: object):
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.NotReady):
            await connection.group(WRITE, ASK, "[]", deadline_seconds=0.05)
        assert not connection.usable

    def script(asked: Request) -> object:
        return {TOGETHER: written, ASK: asked_then, "COMMIT": SILENCE}[asked.text]

    hold(play, script)


@pytest.mark.parametrize(
    "ended",
    [failure(errors.BUSY, "checkpoint in progress"), fake_node.EMPTY, END, SILENCE],
    ids=["busy", "nonsense", "end", "silence"],
)
def test_refused_batch_stays_refused_if_its_commit_fails(ended: object):
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.Refused):
            await connection.group(WRITE, ASK, "[]", deadline_seconds=0.2 if ended is SILENCE else 10)
        # A transaction may be open still.
        assert not connection.usable

    def script(asked: Request) -> object:
        return {
            TOGETHER: failure(errors.CONSTRAINT, "UNIQUE constraint failed"),
            ASK: rows(7),
            "COMMIT": ended,
        }[asked.text]

    hold(play, script)


@pytest.mark.parametrize(
    "asked_then", [failure(errors.LEADERSHIP_LOST), NOT_OPEN, END], ids=["leadership lost", "not open", "end"]
)
def test_written_batch_without_a_commit_response_raises_indefinite(asked_then: object):
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.Indefinite):
            await connection.group(WRITE, ASK, "[]")

    hold(play, lambda asked: asked_then if asked.text == ASK else fake_node.result(0, 1))


def test_failed_begin_raises_not_ready_and_keeps_the_connection():
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.NotReady):
            await connection.group(WRITE, ASK, "[]")
        assert connection.usable

    no_transaction = failure(errors.ERROR, "cannot commit - no transaction is active")
    hold(play, lambda asked: {TOGETHER: BEGIN_FAILED, ASK: rows(7)}.get(asked.text, no_transaction))


BROKEN = failure(errors.FOREIGN_KEY, "FOREIGN KEY constraint failed")


def breaking_a_deferred_constraint(rolled_back: object) -> fake_node.Script:
    """Return a script in which only COMMIT fails. `rolled_back` is the response to ROLLBACK."""
    return lambda asked: {
        TOGETHER: fake_node.result(0, 1),
        ASK: rows(7),
        "COMMIT": BROKEN,
        "ROLLBACK": rolled_back,
    }[asked.text]


def test_batch_refused_at_commit_rolls_back_and_keeps_the_connection():
    async def play(node: FakeNode, connection: Connection) -> None:
        for _ in range(2):
            with pytest.raises(errors.Refused, match="FOREIGN KEY"):
                await connection.group(WRITE, ASK, "[]")
            assert connection.usable
        assert node.statements == [TOGETHER, ASK, "COMMIT", "ROLLBACK"] * 2

    hold(play, breaking_a_deferred_constraint(fake_node.result()))


@pytest.mark.parametrize(
    "rolled_back",
    [failure(errors.LEADERSHIP_LOST), rows(7), END, SILENCE],
    ids=["failure", "nonsense", "end", "silence"],
)
def test_batch_refused_at_commit_stays_refused_if_rollback_fails(rolled_back: object):
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.Refused, match="FOREIGN KEY"):
            await connection.group(WRITE, ASK, "[]", deadline_seconds=0.05)
        assert not connection.usable

    hold(play, breaking_a_deferred_constraint(rolled_back))


def test_commit_during_checkpoint_raises_not_ready_and_closes_the_connection():
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.NotReady):
            await connection.group(WRITE, ASK, "[]")
        assert not connection.usable
        assert "ROLLBACK" not in node.statements

    busy = failure(errors.BUSY, "checkpoint in progress")
    hold(play, lambda asked: {TOGETHER: fake_node.result(0, 1), ASK: rows(7), "COMMIT": busy}[asked.text])
