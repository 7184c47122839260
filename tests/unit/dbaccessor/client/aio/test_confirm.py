"""Confirmation of reads and writes: which voters confirm a leader, and when."""

from __future__ import annotations

import asyncio

import pytest

from dbaccessor import errors
from dbaccessor.client.aio import voter_poll
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.network.raft_terms import TermReport
from demo import pace
from fakes.fake_node import END, SILENCE, FakeNode, failure, leader, result, rows
from fakes.fake_voters import (
    SPARE,
    STANDBY,
    cluster_of,
    count_requests,
    hold,
    record_requests,
    reporting_leader,
    unconfirmed,
)

INSERT = "INSERT INTO t VALUES(1)"


@pytest.mark.parametrize(("voters", "needed"), [(1, 0), (2, 1), (3, 1), (4, 2), (5, 2)])
def test_read_needs_confirmation_by_half_of_the_other_voters(voters: int, needed: int):
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        for silent in rest[needed:]:
            silent.script = reporting_leader(0, "")
        assert (await database.read("SELECT n FROM t", deadline_seconds=2)).rows == ((1,),)
        if needed:
            rest[0].script = reporting_leader(1, "controller-1-1")
            with unconfirmed():
                await database.read("SELECT n FROM t", deadline_seconds=0.1)

    hold(play, voters)


def test_standby_and_spare_do_not_confirm_a_read():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        rest[0].script = reporting_leader(0, "")
        with unconfirmed():
            await database.read("SELECT n FROM t", deadline_seconds=0.1)

    hold(play, 2, ((8, "controller-8-8", STANDBY), (9, "controller-9-9", SPARE)))


def test_first_read_asks_voters_afterwards_then_the_leader_again():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        order = record_requests(node, rest)
        await database.read("SELECT n FROM t")
        assert order == ["open", "members", "SELECT n FROM t", "voter", "still?"]

    hold(play, 2)


def test_read_is_retried_if_the_leader_stepped_down_meanwhile():
    """A deposed leader still answers one statement, unless a request checks that its database is open."""

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        for said in (failure(errors.NOT_FOUND), failure(errors.NOT_LEADER, "not leader")):
            told = cluster_of(node, rest)
            left = [said]
            node.script = lambda request, told=told, left=left: (
                left.pop() if request.type == RequestType.EXEC_SQL and not request.text and left else told(request)
            )
            del node.asked[:]
            await database.read("SELECT n FROM t")
            assert [s for s in node.statements if s] == ["SELECT n FROM t"] * 2

    hold(play)


def test_frozen_voter_does_not_delay_reads_while_another_answers():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        rest[0].script = lambda request: SILENCE
        started = asyncio.get_running_loop().time()
        for _ in range(20):
            await database.read("SELECT n FROM t")
        assert asyncio.get_running_loop().time() - started < 0.5

    hold(play)


@pytest.mark.parametrize("answer", [leader(0, ""), leader(1, "controller-1-1"), END, SILENCE])
def test_other_voters_are_asked_if_the_first_does_not_confirm(answer: object):
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        rest[0].script = lambda request: answer
        assert (await database.read("SELECT n FROM t", deadline_seconds=1)).rows == ((1,),)
        assert rest[0].asked
        assert rest[1].asked
        # All that do not answer, or name another, keep it from being confirmed.
        rest[1].script = rest[0].script
        with unconfirmed():
            await database.read("SELECT n FROM t", deadline_seconds=0.1)

    hold(play)


def test_broken_voter_connection_is_replaced_immediately():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await database.read("SELECT n FROM t")
        for connection in rest[0].connections:
            connection.close()
        await database.read("SELECT n FROM t", deadline_seconds=0.05 * pace.slowness())
        assert len(rest[0].connections) == 2

    hold(play, 2)


def test_unreachable_voter_is_not_dialled_by_every_read(monkeypatch):
    monkeypatch.setattr(voter_poll, "_DIAL_PAUSE_SECONDS", 60)  # On a busy machine, ten reads outlast the real pause.
    dialled = 0

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        real = node.to_member

        async def count(name: str, *, deadline: float) -> object:
            nonlocal dialled
            dialled += 1
            if name == rest[0].name:
                raise errors.NotReady("gone")
            return await real(name, deadline=deadline)

        node.to_member = count  # type: ignore[method-assign,assignment]
        for _ in range(10):
            await database.read("SELECT n FROM t")
        assert dialled <= 3

    hold(play)


def test_concurrent_reads_share_confirmation_requests():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(100):
                group.create_task(database.read("SELECT n FROM t"))
        assert node.statements.count("SELECT n FROM t") == 100
        assert count_requests(rest) < 100

    hold(play, 2)


def test_confirmation_in_flight_does_not_count_for_a_later_read():
    """The voter is asked, then names another leader. Its first answer must not confirm the second read."""

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        confirmer = AsyncLeaderCheck(node)
        first, second = await node.connect(), await node.connect()
        told = await first.cluster()
        deadline = asyncio.get_running_loop().time() + 2
        early = asyncio.create_task(confirmer.confirm(first, told, deadline=deadline))
        while not count_requests(rest):
            await asyncio.sleep(0)
        # The first request has arrived and is answered; a later read needs another.
        rest[0].script = reporting_leader(0, "")
        late = asyncio.create_task(confirmer.confirm(second, told, deadline=deadline))
        await early
        with unconfirmed():
            await late
        confirmer.close()

    hold(play, 2)


def test_a_connection_of_another_epoch_is_never_confirmed():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        confirmer = AsyncLeaderCheck(node)
        connection = await node.connect()
        told = await connection.cluster()
        node.identity = "epoch 2"
        with pytest.raises(errors.NotReady, match="epoch"):
            await confirmer.confirm(connection, told, deadline=asyncio.get_running_loop().time() + 1)
        assert not connection.usable

    hold(play)


def test_epoch_change_closes_voter_and_idle_connections():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await database.read("SELECT n FROM t")
        before = [*node.connections, *rest[0].connections]
        node.identity = rest[0].identity = "epoch 2"
        await database.read("SELECT n FROM t")
        assert not any(connection.usable for connection in before)

    hold(play, 2)


def test_leader_consistency_asks_no_voter():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await database.read("SELECT n FROM t", consistency="leader")
        assert count_requests(rest) == 0
        assert node.statements == ["SELECT n FROM t"]

    hold(play)


def deposed(rest: list[FakeNode]) -> None:
    for other in rest:
        other.script = reporting_leader(1, "controller-1-1")


@pytest.mark.parametrize(
    ("sql", "answer"),
    [
        (INSERT, result(1, 1)),
        ("DELETE FROM t", result(0, 2)),
        ("UPDATE t SET a = 1", result(0, 1)),
        ("CREATE TABLE IF NOT EXISTS t(a)", result(0, 0)),
    ],
)
def test_a_write_is_confirmed_before_its_commit(sql: str, answer: bytes):
    """SQLite may have changed no page. Then COMMIT would succeed on a deposed leader."""

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        told = node.script
        node.script = lambda request: answer if request.text == sql else told(request)
        deposed(rest)
        with unconfirmed():
            await database.run(lambda transaction: transaction.execute(sql), deadline_seconds=0.1)
        assert "COMMIT" not in node.statements

    hold(play)


@pytest.mark.parametrize("read_only", [True, False])
def test_unconfirmed_transaction_that_read_raises_not_ready(read_only: bool):
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        deposed(rest)
        with unconfirmed():
            async with database.transaction(read_only=read_only, deadline_seconds=1) as transaction:
                assert (await transaction.query("SELECT n FROM t")).rows == ((1,),)
        with unconfirmed():
            await database.run(
                lambda transaction: transaction.query("SELECT n FROM t"), read_only=read_only, deadline_seconds=0.1
            )
        assert "COMMIT" not in node.statements

    hold(play)


async def learn_term(rest: list[FakeNode], database: Database) -> None:
    for other in rest:
        other.report = lambda: TermReport(1, 7, 1)
    async with asyncio.timeout(30):
        while not database._leader_check.known.term:
            await database.read("SELECT n FROM t")


def test_transaction_asks_for_terms_without_waiting_for_the_member_list(monkeypatch: pytest.MonkeyPatch):
    order: list[object] = []
    begin = voter_poll.Round.begin
    monkeypatch.setattr(voter_poll.Round, "begin", lambda round_: order.append("asked") or begin(round_))

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await learn_term(rest, database)
        script = node.script
        node.script = lambda request: order.append(request.text or request.type) or script(request)
        order.clear()

        await database.run(lambda transaction: transaction.execute(INSERT))

        steps = [INSERT, "asked", RequestType.CLUSTER]
        assert [step for step in order if step in steps] == steps

    hold(play)


def test_transaction_does_not_commit_if_the_voters_report_a_later_term():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await learn_term(rest, database)
        deposed(rest)
        for other in rest:
            other.report = lambda: TermReport(2, 1, 2)

        with unconfirmed():
            await database.run(lambda transaction: transaction.execute(INSERT), deadline_seconds=0.1)

        assert not any("COMMIT" in sql for sql in node.statements)

    hold(play)


def test_a_read_only_transaction_reads_in_one_snapshot_and_refuses_to_write():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        async def poll(transaction: Transaction) -> int:
            with pytest.raises(errors.Refused, match="read-only"):
                await transaction.execute(INSERT)
            return len((await transaction.query("SELECT n FROM t")).rows)

        assert await database.run(poll, read_only=True) == 1
        assert node.statements == ["BEGIN", "SELECT n FROM t", "COMMIT"]

    hold(play)


def test_read_only_transaction_is_retried_after_an_unanswered_commit():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        told = node.script
        left = [END]
        node.script = lambda request: left.pop() if request.text == "COMMIT" and left else told(request)
        await database.run(lambda transaction: transaction.query("SELECT n FROM t"), read_only=True)
        assert node.statements == ["BEGIN", "SELECT n FROM t", "COMMIT"] * 2

    hold(play)


def test_exception_after_an_unconfirmed_read_becomes_not_ready():
    """The KeyError means "no such row", and a deposed leader's data may be outdated."""

    async def poll(transaction: Transaction) -> None:
        await transaction.query("SELECT n FROM t")
        raise KeyError("no such row")

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        with pytest.raises(KeyError):
            await database.run(poll, deadline_seconds=1)
        deposed(rest)
        with unconfirmed():
            await database.run(poll, deadline_seconds=0.1)

    hold(play)


def test_constraint_failure_on_a_deposed_leader_raises_not_ready():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        told = node.script
        node.script = lambda request: (
            failure(errors.CONSTRAINT, "UNIQUE failed") if request.text == INSERT else told(request)
        )
        deposed(rest)
        with unconfirmed():
            await database.run(lambda transaction: transaction.execute(INSERT), deadline_seconds=0.1)

    hold(play)


def test_read_refused_by_a_deposed_leader_raises_not_ready():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        told = node.script
        node.script = lambda request: (
            failure(errors.ERROR, "no such table") if request.text == "SELECT n FROM t" else told(request)
        )
        with pytest.raises(errors.Refused, match="no such table"):
            await database.read("SELECT n FROM t")
        deposed(rest)
        with unconfirmed():
            await database.read("SELECT n FROM t", deadline_seconds=0.1)

    hold(play)


def test_empty_transaction_asks_no_voter():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        deposed(rest)
        async with database.transaction():
            pass
        assert count_requests(rest) == 0

    hold(play)


def test_confirmed_read_joins_rows_of_several_parts():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        told = node.script
        many = rows(1, 2, done=False) + rows(3)
        node.script = lambda request: many if request.text == "SELECT n FROM t" else told(request)
        assert (await database.read("SELECT n FROM t")).rows == ((1,), (2,), (3,))

    hold(play)


def test_idle_follower_link_closes_itself_and_reconnects(monkeypatch):
    monkeypatch.setattr(voter_poll, "_IDLE_SECONDS", 0.05)

    async def play() -> None:
        async with FakeNode() as node, asyncio.timeout(5):
            node.others = {node.name: node}
            follower = voter_poll.Follower(node.name, node)
            assert await follower.leader() == "controller-0-7"
            while node.connections[0].usable:
                await asyncio.sleep(0.01)
            assert await follower.leader() == "controller-0-7"
            follower.close()

    asyncio.run(play())
