"""A connection may close at any byte of any response, and after any sequence of requests."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusters import dqlite_nodes
from dbaccessor import errors
from dbaccessor.dqlite.protocol.connection import Connection
from fakes import fake_node
from fakes.fake_node import DATABASE, EMPTY, END, FakeNode, failure, message, result, rows, text, words


@dataclass(frozen=True)
class Question:
    """How to send a request, its complete response, and whether it may change anything."""

    ask: Callable[[Connection], Awaitable[object]]
    answer: bytes
    changes: bool


QUESTIONS = {
    "leader": Question(lambda c: c.leader(), message(1, words(7) + text("controller-0-7")), False),
    "cluster": Question(lambda c: c.cluster(), message(3, words(1, 7) + text("controller-0-7") + words(0)), False),
    "open": Question(lambda c: c.open_database("data"), DATABASE, False),
    "query": Question(
        lambda c: c.query("SELECT n FROM t"), rows(1, 2, done=False) + rows(3, done=False) + rows(), False
    ),
    "execute": Question(lambda c: c.execute("DELETE FROM t"), result(1, 1), True),
    "add": Question(lambda c: dqlite_nodes.add(c, 7, "controller-0-7"), EMPTY, True),
    "remove": Question(lambda c: dqlite_nodes.remove(c, 7), EMPTY, True),
    "transfer": Question(lambda c: c.transfer(7), EMPTY, True),
}


async def assert_over(connection: Connection, node: FakeNode) -> None:
    """Check that the connection is closed permanently, and that nothing more is sent on it."""
    assert not connection.usable
    asked = len(node.asked)
    for question in QUESTIONS.values():
        with pytest.raises(errors.NotReady, match="closed"):
            await question.ask(connection)
    assert len(node.asked) == asked


@pytest.mark.parametrize("name", QUESTIONS)
def test_response_cut_at_any_byte_raises_not_ready_or_indefinite(name: str):
    question = QUESTIONS[name]
    kind = errors.Indefinite if question.changes else errors.NotReady

    async def play() -> None:
        for end in range(len(question.answer)):
            async with FakeNode(lambda asked, end=end: fake_node.Cut(question.answer[:end])) as node:
                connection = await node.connect()
                with pytest.raises(errors.DbAccessorError) as caught:
                    await question.ask(connection)
                assert type(caught.value) is kind, end
                await assert_over(connection, node)
        async with FakeNode(lambda asked: fake_node.Cut(question.answer)) as node:
            await question.ask(await node.connect())

    asyncio.run(play())


@pytest.mark.parametrize("front", [b"", words(1) + text("n") + words(1, 5)], ids=["alone", "behind rows"])
@pytest.mark.parametrize("name", QUESTIONS)
def test_failure_cut_at_any_byte_is_not_refused(name: str, front: bytes):
    """The complete failure is `Refused`. With one byte less, a write may have happened."""
    question = QUESTIONS[name]
    kind = errors.Indefinite if question.changes else errors.NotReady
    answer = message(0, front + words(1) + text("syntax error"))

    async def play() -> None:
        for end in range(len(answer)):
            async with FakeNode(lambda asked, end=end: fake_node.Cut(answer[:end])) as node:
                connection = await node.connect()
                with pytest.raises(errors.DbAccessorError) as caught:
                    await question.ask(connection)
                assert type(caught.value) is kind, end
                assert not connection.usable
        async with FakeNode(lambda asked: answer) as node:
            connection = await node.connect()
            with pytest.raises(errors.Refused, match="syntax error"):
                await question.ask(connection)
            assert connection.usable

    asyncio.run(play())


# What a node may do with one question: answer it, fail it so or so, or end the conversation in some way.
PLAIN, SPOILING = (1, 5, errors.NOT_LEADER, 19), (errors.LEADERSHIP_LOST, 12, 10, 100)
deeds = st.one_of(
    st.just("answer"),
    st.sampled_from(PLAIN + SPOILING),
    st.integers(0, 200).map(lambda n: ("cut", n)),
    st.sampled_from(["end", "garbage", "other"]),
)


@given(st.lists(st.tuples(st.sampled_from(sorted(QUESTIONS)), deeds), min_size=1, max_size=8))
def test_connection_stays_usable_until_a_response_leaves_doubt(story: list[tuple[str, object]]):
    async def play() -> None:
        async with FakeNode() as node:
            connection = await node.connect()
            for name, deed in story:
                question = QUESTIONS[name]
                node.script = lambda asked, question=question, deed=deed: _execute(question, deed)
                expected = _expected(question, deed)
                if expected is None:
                    await question.ask(connection)
                    assert connection.usable
                    continue
                with pytest.raises(errors.DbAccessorError) as caught:
                    await question.ask(connection)
                assert type(caught.value) is expected
                if deed in PLAIN:
                    assert connection.usable
                    continue
                await assert_over(connection, node)
                return

    asyncio.run(play())


def _execute(question: Question, deed: object) -> object:
    match deed:
        case "answer":
            return question.answer
        case int():
            return failure(deed)
        case ("cut", int(size)):
            return fake_node.Cut(question.answer[: min(size, len(question.answer) - 1)])
        case "end":
            return END
        case "garbage":
            return b"\xff" * 64
        case _:
            # An answer of the right form to another question.
            return result() if question.answer in (EMPTY, DATABASE) else EMPTY


def _expected(question: Question, deed: object) -> type[errors.DbAccessorError] | None:
    doubt = errors.Indefinite if question.changes else errors.NotReady
    match deed:
        case "answer":
            return None
        case errors.NOT_LEADER:
            return errors.NotLeader
        case 5 | 12:
            return errors.NotReady
        case 1:
            return errors.Refused
        case 19:
            return errors.ConstraintFailed
        case _:
            return doubt
