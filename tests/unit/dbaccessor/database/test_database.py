"""What is tried again, what is not, and what is kept for the next caller."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

import fakenode
from dbaccessor import errors
from dbaccessor.database import pool
from dbaccessor.database.database import Database, Transaction
from dbaccessor.dqlite.connection import Connection
from dbaccessor.dqlite.results import Rows
from fakenode import END, SILENCE, Asked, FakeNode, failure, hold_database, rows

INSERT = "INSERT INTO t VALUES(1)"
# How a node is asked whether it has led without a break.
STILL = ""


def answering(**answers: object) -> fakenode.Script:
    """Oblige, but answer statements by their first word as told, the first time or (a list) as often as listed."""
    left = {word: list(told) if isinstance(told, list) else [told] for word, told in answers.items()}

    def script(asked: Asked) -> object:
        word = asked.text.split(" ")[0]
        if asked.type in (8, 9) and left.get(word):
            return left[word].pop(0)
        return fakenode.obliging(asked)

    return script


async def insert(transaction: Transaction) -> None:
    await transaction.execute(INSERT)


def test_a_transaction_is_begun_for_writing_and_committed_on_one_connection_that_is_kept():
    async def play(node: FakeNode, database: Database) -> None:
        for _ in range(2):
            async with database.transaction() as transaction:
                await transaction.execute(INSERT)
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, "COMMIT"] * 2
        assert len(node.connections) == 1
        assert [asked.text for asked in node.asked if asked.type == 3] == ["data"]

    hold_database(play)


def test_another_event_loop_is_refused_at_once_and_the_own_one_goes_on():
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


def test_a_rollback_that_fails_costs_the_connection_and_hides_nothing():
    async def fail(transaction: Transaction) -> None:
        raise ZeroDivisionError

    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(ROLLBACK=failure(1, "cannot rollback"))
        with pytest.raises(ZeroDivisionError):
            await database.run(fail)
        assert not node.connections[0].usable

    hold_database(play)


@pytest.mark.parametrize("trouble", [failure(5), failure(10250), failure(12), failure(10506), END])
def test_beginning_is_tried_again_whatever_went_wrong(trouble: object):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(BEGIN=[trouble, trouble])
        await database.run(insert)
        assert node.statements == ["BEGIN IMMEDIATE"] * 3 + [INSERT, "COMMIT"]
        # If only another client was writing, the connection is as good as before.
        assert [c.usable for c in node.connections] == ([True] if trouble == failure(5) else [False, False, True])

    hold_database(play)


@pytest.mark.parametrize("trouble", [failure(5), failure(10250), failure(12), failure(10506), failure(10), END])
def test_what_broke_before_the_commit_is_run_again_as_a_whole(trouble: object):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(INSERT=trouble)
        await database.run(insert)
        wanted = ["BEGIN IMMEDIATE", INSERT, "BEGIN IMMEDIATE", INSERT, "COMMIT"]
        assert [s for s in node.statements if s != "ROLLBACK"] == wanted

    hold_database(play)


@pytest.mark.parametrize("trouble", [failure(10506), failure(8458), failure(10), failure(999999), END, SILENCE])
def test_a_commit_in_doubt_is_indefinite_and_is_not_tried_again(trouble: object):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(COMMIT=trouble)
        with pytest.raises(errors.Indefinite):
            await database.run(insert, deadline_seconds=0.2)
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, "COMMIT"]
        assert not node.connections[0].usable

    hold_database(play)


@pytest.mark.parametrize(("trouble", "names_the_limit"), [(failure(10506), False), (SILENCE, True)])
def test_only_a_commit_that_failed_slowly_may_have_been_too_large_for_the_network(
    trouble: object, names_the_limit: bool
):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(COMMIT=trouble)
        with pytest.raises(errors.Indefinite) as caught:
            await database.run(insert, deadline_seconds=0.3)
        assert ("15 times network-latency-ms: write less" in str(caught.value)) is names_the_limit

    hold_database(play)


@pytest.mark.parametrize("trouble", [failure(5, "checkpoint in progress"), failure(10250), failure(12)])
def test_a_commit_that_was_provably_not_done_is_run_again_on_another_connection(trouble: object):
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(COMMIT=trouble)
        await database.run(insert)
        assert [s for s in node.statements if s != "ROLLBACK"] == ["BEGIN IMMEDIATE", INSERT, "COMMIT"] * 2

    hold_database(play)


def test_a_refused_statement_is_raised_at_once():
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(INSERT=failure(19, "constraint failed"))
        with pytest.raises(errors.Refused, match="constraint"):
            await database.run(insert)
        assert node.statements == ["BEGIN IMMEDIATE", INSERT, "BEGIN", STILL, "ROLLBACK"]
        assert node.connections[0].usable

    hold_database(play)


def test_who_asks_for_a_vacuum_is_sent_nowhere_else():
    """Every write that can be asked for is in a transaction, where SQLite has none."""

    async def play(node: FakeNode, database: Database) -> None:
        with pytest.raises(errors.Refused, match="Free pages are used again"):
            await database.run(lambda transaction: transaction.execute("VACUUM"))

    hold_database(play)


def test_a_swallowed_failure_that_ended_the_transaction_is_not_committed():
    async def swallow(transaction: Transaction) -> None:
        with pytest.raises(errors.Refused):
            await transaction.execute(INSERT)

    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(INSERT=failure(19, "constraint failed"))
        with pytest.raises(errors.Refused, match="nothing was committed: constraint failed"):
            await database.run(swallow)
        assert "COMMIT" not in node.statements

    hold_database(play)


def test_a_swallowed_doubt_inside_the_block_is_not_committed_but_run_again():
    attempts = 0

    async def swallow(transaction: Transaction) -> None:
        nonlocal attempts
        attempts += 1
        with contextlib.suppress(errors.NotReady):
            await transaction.execute(INSERT)

    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(INSERT=failure(10506))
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


def test_a_question_that_is_under_way_at_the_deadline_ends_there_with_that_reason():
    """Whichever of the two comes first, the deadline of the question or that of the whole transaction."""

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
        node.script = answering(BEGIN=[failure(5, "database is locked")] * 1000)
        started = asyncio.get_running_loop().time()
        with pytest.raises(errors.NotReady, match="database is locked|too late|no answer"):
            await database.run(insert, deadline_seconds=0.2)
        assert asyncio.get_running_loop().time() - started < 1
        # With pauses of 5 to 50 ms, and no fewer attempts than the longest pause allows.
        assert 3 <= node.statements.count("BEGIN IMMEDIATE") <= 40

    hold_database(play)


def test_transactions_of_one_database_queue_and_the_queue_has_an_end(monkeypatch: pytest.MonkeyPatch):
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
            with pytest.raises(errors.Refused, match="2 transactions wait"):
                await database.run(insert)
            release.set()
        assert node.statements == ["BEGIN IMMEDIATE", "COMMIT"] * 3

    hold_database(play)


def test_connections_that_nobody_needs_any_more_are_closed_and_those_in_use_are_not(monkeypatch: pytest.MonkeyPatch):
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


def test_who_waits_too_long_for_its_turn_is_told_so():
    async def play(node: FakeNode, database: Database) -> None:
        async with database.transaction():
            with pytest.raises(errors.NotReady, match="did not end in time"):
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


def test_a_read_is_confirmed_on_its_connection_which_is_kept_and_is_tried_again_on_another():
    async def play(node: FakeNode, database: Database) -> None:
        await database.run(insert)
        node.script = answering(SELECT=[failure(10250), END, failure(5)])
        assert await database.read("SELECT n FROM t") == Rows(("n",), ((1,),))
        # The writer's connection is not the readers'.
        assert [connection.usable for connection in node.connections] == [True, False, False, False, True]

    hold_database(play)


def test_a_read_that_is_wrong_is_refused_at_once_and_before_anything_is_sent():
    async def play(node: FakeNode, database: Database) -> None:
        with pytest.raises(errors.Refused):
            await database.read("SELECT ?")
        assert node.connections == []
        node.script = answering(SELECT=failure(1, "no such table"))
        with pytest.raises(errors.Refused, match="no such table"):
            await database.read("SELECT n FROM t")
        assert node.connections[0].usable
        with pytest.raises(errors.Refused):
            await database.read(INSERT)

    hold_database(play)


def test_reads_beside_a_transaction_have_a_connection_of_their_own():
    async def play(node: FakeNode, database: Database) -> None:
        async with database.transaction():
            await database.read("SELECT n FROM t")
            await database.read("SELECT n FROM t")
        assert len(node.connections) == 2
        assert all(connection.usable for connection in node.connections)

    hold_database(play)


def test_a_connection_that_nobody_needed_for_long_is_closed_and_another_one_used(monkeypatch: pytest.MonkeyPatch):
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


def test_a_connector_that_finds_nobody_gives_its_reason():
    class Nobody:
        async def leader_name(self, *, deadline: float) -> str:
            return ""

        async def to_leader(self, *, deadline: float) -> Connection:
            raise errors.NotReady("controller 2 is the only one that answers, and it follows nobody")

    async def run() -> None:
        database = Database(Nobody(), "data")
        with pytest.raises(errors.NotReady, match="follows nobody"):
            await database.read("SELECT 1", deadline_seconds=0.05)

    asyncio.run(run())


def test_the_row_values_are_those_of_the_node():
    async def play(node: FakeNode, database: Database) -> None:
        node.script = answering(SELECT=rows(1, 2, done=False) + rows(3))
        async with database.transaction() as transaction:
            assert (await transaction.query("SELECT n FROM t")).rows == ((1,), (2,), (3,))

    hold_database(play)
