"""`Database`: which failures are retried, and which connections are kept for the next caller."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio import pool
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.dqlite.protocol.wire import RequestType
from fakes import fake_node
from fakes.fake_node import END, SILENCE, FakeNode, Request, failure, hold_database, rows

LEGACY_LEADERSHIP_LOST = errors.IOERR | 33 << 8
UNKNOWN_CODE = 999999
INSERT = "INSERT INTO t VALUES(1)"
# How a node is asked whether it has led without a break.
STILL = ""


def answering(**answers: object) -> fake_node.Script:
    """Answer normally, but give these answers to statements by their first word: once, or once for each list item."""
    left = {word: list(told) if isinstance(told, list) else [told] for word, told in answers.items()}

    def script(request: Request) -> object:
        word = request.text.split(" ")[0]
        if request.type in (RequestType.EXEC_SQL, RequestType.QUERY_SQL) and left.get(word):
            return left[word].pop(0)
        return fake_node.healthy_leader(request)

    return script


async def insert(transaction: Transaction) -> None:
    await transaction.execute(INSERT)


def test_transactions_begin_immediate_and_reuse_one_connection():
    async def play(node: FakeNode, database: Database) -> None:
        for _ in range(2):
            async with database.transaction() as transaction:
                await transaction.execute(INSERT)
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, "COMMIT"] * 2
        assert len(node.connections) == 1
        assert [request.text for request in node.asked if request.type == RequestType.OPEN] == ["data"]

    hold_database(play)


def test_call_from_another_event_loop_raises_refused():
    async def play(node: FakeNode, database: Database) -> None:
        async with database.transaction() as transaction:
            for call in (lambda: database.run(insert), lambda: database.read("SELECT 1")):
                with pytest.raises(errors.Refused, match=r"another event loop: .*run_coroutine_threadsafe"):
                    await asyncio.to_thread(lambda call=call: asyncio.run(call()))
            await insert(transaction)
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, "COMMIT"]

    hold_database(play)


def test_a_block_that_raises_is_rolled_back_and_the_connection_is_kept():
    async def fail(transaction: Transaction) -> None:
        await transaction.execute(INSERT)
        raise ZeroDivisionError

    async def play(node: FakeNode, database: Database) -> None:
        with pytest.raises(ZeroDivisionError):
            await database.run(fail)
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, STILL, "ROLLBACK"]
        assert node.connections[0].usable

    hold_database(play)


def test_failed_rollback_closes_the_connection_and_keeps_the_exception():
    async def fail(transaction: Transaction) -> None:
        raise ZeroDivisionError

    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(ROLLBACK=failure(errors.ERROR, "cannot rollback"))
        with pytest.raises(ZeroDivisionError):
            await database.run(fail)
        assert not node.connections[0].usable

    hold_database(play)


@pytest.mark.parametrize(
    "trouble",
    [failure(errors.BUSY), failure(errors.NOT_LEADER), failure(errors.NOT_FOUND), failure(errors.LEADERSHIP_LOST), END],
)
def test_begin_is_retried_after_any_failure(trouble: object):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(BEGIN=[trouble, trouble])
        await database.run(insert)
        assert node.statements == ["BEGIN IMMEDIATE"] * 3 + [INSERT, "COMMIT"]
        # If only another client was writing, the connection is as good as before.
        assert [c.usable for c in node.connections] == (
            [True] if trouble == failure(errors.BUSY) else [False, False, True]
        )

    hold_database(play)


@pytest.mark.parametrize(
    "trouble",
    [
        failure(errors.BUSY),
        failure(errors.NOT_LEADER),
        failure(errors.NOT_FOUND),
        failure(errors.LEADERSHIP_LOST),
        failure(errors.IOERR),
        END,
    ],
)
def test_failure_before_commit_retries_the_whole_transaction(trouble: object):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(INSERT=trouble)
        await database.run(insert)
        wanted = ["BEGIN IMMEDIATE", INSERT, "BEGIN IMMEDIATE", INSERT, "COMMIT"]
        assert [s for s in node.statements if s != "ROLLBACK"] == wanted

    hold_database(play)


@pytest.mark.parametrize(
    "trouble",
    [
        failure(errors.LEADERSHIP_LOST),
        failure(LEGACY_LEADERSHIP_LOST),
        failure(errors.IOERR),
        failure(UNKNOWN_CODE),
        END,
        SILENCE,
    ],
)
def test_commit_in_doubt_raises_indefinite_without_a_retry(trouble: object):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(COMMIT=trouble)
        with pytest.raises(errors.Indefinite):
            await database.run(insert, deadline_seconds=0.2)
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, "COMMIT"]
        assert not node.connections[0].usable

    hold_database(play)


@pytest.mark.parametrize(
    "trouble", [failure(errors.BUSY, "checkpoint in progress"), failure(errors.NOT_LEADER), failure(errors.NOT_FOUND)]
)
def test_commit_that_provably_failed_retries_the_transaction(trouble: object):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(COMMIT=trouble)
        await database.run(insert)
        assert [s for s in node.statements if s != "ROLLBACK"] == ["BEGIN IMMEDIATE", INSERT, "COMMIT"] * 2

    hold_database(play)


def test_refused_statement_raises_immediately():
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(INSERT=failure(errors.CONSTRAINT, "constraint failed"))
        with pytest.raises(errors.Refused, match="constraint"):
            await database.run(insert)
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, "BEGIN", STILL, "ROLLBACK"]
        assert node.connections[0].usable

    hold_database(play)


def test_vacuum_is_refused_in_a_transaction():
    async def play(node: FakeNode, database: Database) -> None:
        with pytest.raises(errors.Refused, match="Database.execute"):
            await database.run(lambda transaction: transaction.execute("VACUUM"))

    hold_database(play)


def test_swallowed_failure_that_ended_the_transaction_prevents_commit():
    async def swallow(transaction: Transaction) -> None:
        with pytest.raises(errors.Refused):
            await transaction.execute(INSERT)

    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(INSERT=failure(errors.CONSTRAINT, "constraint failed"))
        with pytest.raises(errors.Refused, match="nothing was committed: constraint failed"):
            await database.run(swallow)
        assert "COMMIT" not in node.statements

    hold_database(play)


def test_swallowed_not_ready_retries_the_transaction():
    attempts = 0

    async def swallow(transaction: Transaction) -> None:
        nonlocal attempts
        attempts += 1
        with contextlib.suppress(errors.NotReady):
            await transaction.execute(INSERT)

    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(INSERT=failure(errors.LEADERSHIP_LOST))
        await database.run(swallow)
        assert attempts == 2
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, "BEGIN IMMEDIATE", INSERT, "COMMIT"]

    hold_database(play)


def test_a_deadline_that_passed_inside_the_block_commits_nothing():
    async def dawdle(transaction: Transaction) -> None:
        await transaction.execute(INSERT)
        deadline = asyncio.get_running_loop().time() + 0.06
        while asyncio.get_running_loop().time() < deadline:
            await asyncio.sleep(0.01)

    async def play(node: FakeNode, database: Database) -> None:
        with pytest.raises(errors.NotReady, match="deadline"):
            await database.run(dawdle, deadline_seconds=0.05)
        assert "COMMIT" not in node.statements

    hold_database(play)


def test_query_in_flight_at_the_deadline_raises_not_ready():
    """The query's deadline and the transaction's deadline give the same error."""

    async def ask(transaction: Transaction) -> None:
        with contextlib.suppress(errors.NotReady):
            await transaction.query("SELECT 1")
        await transaction.execute(INSERT)

    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(SELECT=SILENCE)
        with pytest.raises(errors.DbAccessorError, match="nothing was committed") as raised:
            async with database.transaction(deadline_seconds=0.05) as transaction:
                await ask(transaction)
        assert isinstance(raised.value, errors.NotReady)
        assert not node.connections[0].usable

    hold_database(play)


def test_retries_end_at_the_deadline_with_the_last_reason():
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(BEGIN=[failure(errors.BUSY, "database is locked")] * 1000)
        started = asyncio.get_running_loop().time()
        with pytest.raises(errors.NotReady, match="database is locked|too late|timed out|no response"):
            await database.run(insert, deadline_seconds=0.2)
        assert asyncio.get_running_loop().time() - started < 1
        # With pauses of 5 to 50 ms, and no fewer attempts than the longest pause allows.
        assert 3 <= node.statements.count("BEGIN IMMEDIATE") <= 40

    hold_database(play)


def test_transactions_queue_up_to_max_waiting(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(pool, "MAX_WAITING", 2)

    async def play(node: FakeNode, database: Database) -> None:
        release = asyncio.Event()

        async def hold_on(transaction: Transaction) -> None:
            await release.wait()

        async with asyncio.TaskGroup() as group:
            for _ in range(3):
                group.create_task(database.run(hold_on))
            while not node.statements:
                await asyncio.sleep(0)
            with pytest.raises(errors.Refused, match="2 transactions are already waiting"):
                await database.run(insert)
            release.set()
        assert node.statements == ["BEGIN IMMEDIATE", "COMMIT"] * 3

    hold_database(play)


def test_pool_closes_idle_connections_and_keeps_those_in_use(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(pool, "IDLE_SECONDS", 0.1)

    async def play(node: FakeNode, database: Database) -> None:
        async with database.transaction(read_only=True), database.transaction(read_only=True):
            pass
        async with asyncio.timeout(10), database.transaction(read_only=True) as transaction:
            assert len(node.connections) == 2
            while node.ended < 1:
                await asyncio.sleep(0.01)
            assert (await transaction.query("SELECT n FROM t")).rows == ((1,),)
        async with asyncio.timeout(10):
            while node.ended < 2:
                await asyncio.sleep(0.01)

    hold_database(play)


@pytest.mark.parametrize(
    ("answer", "seconds", "hints"),
    [(SILENCE, 0.5, 1), (failure(errors.BUSY), 10, 1), (failure(errors.NOT_LEADER), 10, 0)],
    ids=["no answer", "busy", "not leader"],
)
def test_failed_lock_request_points_to_the_holder_unless_the_leader_was_lost(
    monkeypatch: pytest.MonkeyPatch, answer: object, seconds: float, hints: int
):
    monkeypatch.setattr(retry, "FIRST_PAUSE_SECONDS", 60)  # The deadline could end a retry at any of its steps.

    async def play(node: FakeNode, database: Database) -> None:
        await database.run(insert)
        node.script = answering(BEGIN=[answer])
        with pytest.raises(errors.NotReady, match="the write lock was not granted") as raised:
            await database.run(insert, deadline_seconds=seconds)

        assert str(raised.value).count("holding the write lock") == hints

    hold_database(play)


def test_transaction_queued_past_its_deadline_raises_not_ready():
    async def play(node: FakeNode, database: Database) -> None:
        async with database.transaction():
            with pytest.raises(errors.NotReady, match="did not finish in time.*holding the write lock"):
                await database.run(insert, deadline_seconds=0.05)
        await database.run(insert)

    hold_database(play)


def test_a_cancelled_block_closes_its_connection_and_frees_the_turn():
    async def play(node: FakeNode, database: Database) -> None:
        begun = asyncio.Event()

        async def stay(transaction: Transaction) -> None:
            begun.set()
            await asyncio.Event().wait()

        task = asyncio.create_task(database.run(stay))
        await begun.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert not node.connections[0].usable
        await database.run(insert)
        assert node.statements == ["BEGIN IMMEDIATE", "BEGIN IMMEDIATE", INSERT, "COMMIT"]

    hold_database(play)


def test_failed_read_is_retried_on_another_connection():
    async def play(node: FakeNode, database: Database) -> None:
        await database.run(insert)
        node.script = answering(SELECT=[failure(errors.NOT_LEADER), END, failure(errors.BUSY)])
        assert await database.read("SELECT n FROM t") == Rows(("n",), ((1,),))
        # The writer's connection is not the readers'.
        assert [connection.usable for connection in node.connections] == [True, False, False, False, True]

    hold_database(play)


def test_invalid_read_raises_refused_without_a_retry():
    async def play(node: FakeNode, database: Database) -> None:
        with pytest.raises(errors.Refused):
            await database.read("SELECT ?")
        assert node.connections == []
        node.script = answering(SELECT=failure(errors.ERROR, "no such table"))
        with pytest.raises(errors.Refused, match="no such table"):
            await database.read("SELECT n FROM t")
        assert node.connections[0].usable
        with pytest.raises(errors.Refused):
            await database.read(INSERT)

    hold_database(play)


def test_reads_during_a_transaction_use_their_own_connection():
    async def play(node: FakeNode, database: Database) -> None:
        async with database.transaction():
            await database.read("SELECT n FROM t")
            await database.read("SELECT n FROM t")
        assert len(node.connections) == 2
        assert all(connection.usable for connection in node.connections)

    hold_database(play)


def test_connection_idle_too_long_is_replaced(monkeypatch: pytest.MonkeyPatch):
    async def play(node: FakeNode, database: Database) -> None:
        await database.read("SELECT n FROM t")
        await database.run(insert)
        await database.read("SELECT n FROM t")
        await database.run(insert)
        assert [connection.usable for connection in node.connections] == [True, True]
        monkeypatch.setattr(pool, "IDLE_SECONDS", -1.0)  # All of them are older than that.
        await database.read("SELECT n FROM t")
        await database.run(insert)
        assert [connection.usable for connection in node.connections] == [False, False, True, True]

    hold_database(play)


def test_a_closed_database_is_not_ready():
    async def play(node: FakeNode, database: Database) -> None:
        await database.run(insert)
        database.close()
        assert not node.connections[0].usable
        with pytest.raises(errors.NotReady, match="closed"):
            await database.read("SELECT 1")
        with pytest.raises(errors.NotReady, match="closed"):
            await database.run(insert)

    hold_database(play)


def test_not_ready_carries_the_reason_of_the_connector():
    class Nobody:
        stalled_seconds = 0

        async def leader_name(self, *, deadline: float) -> str:
            return ""

        async def to_leader(self, *, deadline: float) -> Connection:
            raise errors.NotReady("controller 2 is the only one that answers, and it follows nobody")

    async def run() -> None:
        database = Database(Nobody(), "data")
        with pytest.raises(errors.NotReady, match="follows nobody"):
            await database.read("SELECT 1", deadline_seconds=0.05)

    asyncio.run(run())


def test_query_in_a_transaction_joins_rows_of_several_parts():
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(SELECT=rows(1, 2, done=False) + rows(3))
        async with database.transaction() as transaction:
            assert (await transaction.query("SELECT n FROM t")).rows == ((1,), (2,), (3,))

    hold_database(play)
