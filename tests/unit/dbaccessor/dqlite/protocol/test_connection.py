"""`Connection`: the error for each timeout, closed stream and malformed response, and whether it stays usable."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Awaitable, Callable

import pytest

from clusters import dqlite_nodes
from dbaccessor import errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Connection, Member, Role
from dbaccessor.dqlite.protocol.results import Result, Rows
from fakes import fake_node
from fakes.fake_node import END, SILENCE, FakeNode, always, failure, hold, message, rows, text, words
from message_facts import with_facts

# How to ask each kind of request, and whether it can change anything.
READS: dict[str, Callable[[Connection], Awaitable[object]]] = {
    "leader": lambda c: c.leader(deadline_seconds=0.05),
    "cluster": lambda c: c.cluster(deadline_seconds=0.05),
    "open": lambda c: c.open_database("data", deadline_seconds=0.05),
    "query": lambda c: c.query("SELECT 1", deadline_seconds=0.05),
}
CHANGES: dict[str, Callable[[Connection], Awaitable[object]]] = {
    "execute": lambda c: c.execute("DELETE FROM t", deadline_seconds=0.05),
    "transfer": lambda c: c.transfer(7, deadline_seconds=0.05),
}


def test_responses_are_decoded_into_results():
    async def play(node: FakeNode, connection: Connection) -> None:
        node.script = always(message(1, words(7) + text("controller-0-7")))
        assert await connection.leader() == (7, "controller-0-7")
        node.script = always(message(1, words(0) + text("")))
        assert await connection.leader() is None
        node.script = always(message(3, words(1, 7) + text("controller-0-7") + words(1)))
        assert await connection.cluster() == (Member(7, "controller-0-7", Role.STANDBY),)
        node.script = always(fake_node.result(3, 2))
        assert await connection.execute("INSERT INTO t VALUES (1), (1)") == Result(3, 2)
        # The node repeats the id of an earlier insert.
        assert await connection.execute("DELETE FROM t") == Result(None, 2)
        upsert = "INSERT INTO t VALUES (1) ON CONFLICT (n) DO UPDATE SET n = 2"
        assert await connection.execute(upsert) == Result(None, 2)
        node.script = always(fake_node.result(3, 0))
        assert await connection.execute("INSERT OR IGNORE INTO t VALUES (1)") == Result(None, 0)
        node.script = always(rows(1, 2, done=False) + rows(3))
        assert await connection.query("SELECT n FROM t") == Rows(("n",), ((1,), (2,), (3,)))
        assert connection.usable

    hold(play)


@pytest.mark.parametrize("trouble", [SILENCE, END, b"garbage!", message(6, words(1)), message(10, words(0, 0))])
@pytest.mark.parametrize(
    ("ask", "kind"),
    [*((ask, errors.NotReady) for ask in READS.values()), *((ask, errors.Indefinite) for ask in CHANGES.values())],
    ids=[*READS, *CHANGES],
)
def test_missing_response_raises_indefinite_for_writes_else_not_ready(
    ask: Callable[[Connection], Awaitable[object]], kind: type[errors.DbAccessorError], trouble: object
):
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.DbAccessorError) as caught:
            await ask(connection)
        assert type(caught.value) is kind
        assert not connection.usable
        with pytest.raises(errors.NotReady, match="closed"):
            await connection.leader()
        assert len(node.asked) == 1

    hold(play, always(trouble))


def test_request_after_a_missed_deadline_names_that_cause():
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.NotReady):
            await connection.leader(deadline_seconds=0.01)
        with pytest.raises(errors.NotReady, match=with_facts("closed", "previous request", "timed out")):
            await connection.leader()

    hold(play, always(SILENCE))


def test_response_of_the_wrong_type_closes_the_connection():
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.Indefinite, match="Empty was received instead of Result"):
            await connection.execute("DELETE FROM t")
        assert not connection.usable

    hold(play, always(fake_node.EMPTY))


@pytest.mark.parametrize(
    ("code", "usable"),
    [(1, True), (5, True), (errors.NOT_LEADER, True), (12, False), (errors.LEADERSHIP_LOST, False), (10, False)],
)
def test_failure_codes_that_leave_doubt_close_the_connection(code: int, usable: bool):
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.DbAccessorError) as caught:
            await connection.execute("DELETE FROM t")
        assert caught.value.code == code
        assert connection.usable is usable

    hold(play, always(failure(code)))


def test_execute_that_yields_rows_closes_the_connection():
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.Refused):
            await connection.execute("DELETE FROM t")
        assert not connection.usable

    hold(play, always(failure(errors.ERROR, "rows yielded when none expected for EXEC request")))


def test_failure_before_the_done_marker_discards_the_rows():
    async def play(node: FakeNode, connection: Connection) -> None:
        node.script = always(
            rows(1, done=False) + rows(2, done=False) + failure(errors.LEADERSHIP_LOST, "leadership lost")
        )
        with pytest.raises(errors.NotReady, match="leadership lost"):
            await connection.query("SELECT n FROM t")

    hold(play)


def test_concurrent_requests_are_sent_one_after_another():
    async def play(node: FakeNode, connection: Connection) -> None:
        first = asyncio.create_task(connection.query("SELECT 1"))
        second = asyncio.create_task(connection.query("SELECT 2"))
        await asyncio.gather(first, second)
        assert node.statements == ["SELECT 1", "SELECT 2"]

    hold(play)


def test_timeout_on_a_busy_connection_leaves_it_usable():
    async def play(node: FakeNode, connection: Connection) -> None:
        release = asyncio.Event()
        node.script = lambda asked: SILENCE if asked.text == "SELECT 1" else rows(2)
        first = asyncio.create_task(connection.query("SELECT 1"))
        while not node.asked:
            await asyncio.sleep(0)
        with pytest.raises(errors.NotReady, match="busy"):
            await connection.execute("DELETE FROM t", deadline_seconds=0.02)
        assert connection.usable
        assert node.statements == ["SELECT 1"]
        release.set()
        first.cancel()
        with pytest.raises(asyncio.CancelledError):
            await first

    hold(play)


@pytest.mark.parametrize("sql", ["SELECT 1", "DELETE FROM t"])
def test_cancelled_request_closes_the_connection(sql: str):
    async def play(node: FakeNode, connection: Connection) -> None:
        ask = connection.query if sql.startswith("SELECT") else connection.execute
        task = asyncio.create_task(ask(sql))
        while not node.asked:
            await asyncio.sleep(0)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert not connection.usable
        while not node.ended:
            await asyncio.sleep(0)

    hold(play, always(SILENCE))


def test_refused_request_is_not_sent():
    async def play(node: FakeNode, connection: Connection) -> None:
        for ask, sql in (
            (connection.execute, "INSERT INTO t VALUES(1) RETURNING a"),
            (connection.query, "INSERT INTO t VALUES(1)"),
            (connection.execute, "SELECT 1"),
            (connection.query, "BEGIN"),
        ):
            with pytest.raises(errors.Refused):
                await ask(sql)
        for name in ("", ":memory:", "a/b", "x" * 200, ".x", "data-wal", "data-journal", "data-SHM"):
            with pytest.raises(errors.Refused, match="not a valid database name"):
                await connection.open_database(name)
        with pytest.raises(errors.Refused, match="NUL"):
            await dqlite_nodes.add(connection, 7, "a\0b")
        assert node.asked == []
        assert connection.usable

    hold(play)


def test_result_above_max_result_bytes_is_refused(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("dbaccessor.dqlite.protocol.results.MAX_RESULT_BYTES", 1000)

    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.Refused, match="larger"):
            await connection.query("SELECT n FROM t")
        assert not connection.usable

    hold(play, always(rows(*range(100), done=False) + rows(1)))


def test_row_larger_than_a_message_is_refused():
    async def play(node: FakeNode, connection: Connection) -> None:
        with pytest.raises(errors.Refused, match="larger than"):
            await connection.query("SELECT n FROM t")
        assert not connection.usable

    hold(play, always(struct.pack("<IBBH", wire.MAX_BODY_BYTES // 8 + 1, 7, 0, 0)))


def test_query_without_columns_returns_empty_rows_despite_the_failure():
    async def play(node: FakeNode, connection: Connection) -> None:
        assert await connection.query("PRAGMA defer_foreign_keys = ON") == Rows((), ())
        assert connection.usable

    hold(play, always(failure(errors.ERROR, "not an error")))
