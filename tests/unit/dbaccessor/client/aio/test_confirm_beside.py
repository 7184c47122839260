"""Reads that are confirmed concurrently ("beside"): the voters are asked in parallel, in one round trip."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

import pytest

from dbaccessor import errors
from dbaccessor.client.aio import voter_poll
from dbaccessor.client.aio.database import Database
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.voter_poll import Round
from dbaccessor.dqlite.protocol.connection import Connection, Member, Query, Role
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.network.raft_terms import TermReport
from fakes import fake_voters
from fakes.fake_node import END, SILENCE, FakeNode, FakeTerms, failure, members, rows
from fakes.fake_voters import SPARE, VOTER, Play, cluster_of, record_requests, reporting_leader, unconfirmed

SQL = "SELECT n FROM t"
READ = ["members", SQL]
BESIDE = ["terms", *READ]
AFTER = ["voter", "still?"]


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a slow first voter from causing a request to another voter, even on a slow machine."""
    monkeypatch.setattr(voter_poll, "_TIMEOUT_SECONDS", 1.0)


def hold(play: Play, voters: int = 3) -> None:
    """Run `play` with voters that report their terms: the leader has led in term 1, and there is no later term."""

    async def play_with_terms(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        telling(rest, TermReport(1, 7, 1))
        await play(node, rest, database)

    fake_voters.hold(play_with_terms, voters)


def answering(node: FakeNode, rest: list[FakeNode], **answers: object) -> None:
    """Make the leader give these answers to the query and to the request for members, each once."""
    told = cluster_of(node, rest)
    of = {(9, SQL): "query", (16, ""): "members"}
    left = dict(answers)
    node.script = lambda request: left.pop(of.get((request.type, request.text), ""), None) or told(request)


def naming_these(node: FakeNode, voters: list[FakeNode], others: list[FakeNode] = []) -> bytes:  # noqa: B006
    """Return the leader's member list, with these other voters and these spares."""
    return members(
        (7, node.name, VOTER),
        *((int(n.name[-1]), n.name, VOTER) for n in voters),
        *((int(n.name[-1]), n.name, SPARE) for n in others),
    )


def telling(nodes: list[FakeNode], word: object) -> None:
    for node in nodes:
        node.report = (lambda: word) if word is not None else None


def denying(nodes: list[FakeNode]) -> None:
    """Make these nodes follow another leader, even when they are asked after the read."""
    for node in nodes:
        node.script = reporting_leader(1, "controller-1-1")


def naming_nine(node: FakeNode, rest: list[FakeNode]) -> tuple[Member, ...]:
    others = (Member(int(n.name[-1]), n.name, Role.VOTER) for n in rest)
    return (Member(9, "controller-9-9", Role.VOTER), *others)


def once(order: list[str]) -> list[str]:
    """Return the requests without duplicates. After a read all other voters are asked, but the first may suffice."""
    return list(dict.fromkeys(word for word in order if word != "terms"))


async def met(database: Database) -> None:
    """Let the database learn its leader, the voters and a term of that leader, as its first reads do."""
    for _ in range(2):
        await database.read(SQL)
        await asyncio.sleep(0.01)


def test_read_takes_one_round_trip_once_voters_and_term_are_known():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        order = record_requests(node, rest)
        for _ in range(3):
            await database.read(SQL)
        assert order == BESIDE * 3

    hold(play)


def test_reads_are_confirmed_afterwards_until_voters_report_a_term():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        order = record_requests(node, rest)
        await database.read(SQL)
        assert once(order) == ["open", *READ, *AFTER]
        telling(rest, TermReport(4, 7, 4))
        await met(database)
        order.clear()
        await database.read(SQL)
        assert order == READ

    hold(play)


def test_two_voter_cluster_always_confirms_after_the_read():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        order = record_requests(node, rest)
        await database.read(SQL)
        assert order == [*READ, *AFTER]

    hold(play, 2)


def test_single_voter_read_takes_one_round_trip():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        order = record_requests(node, rest)
        await database.read(SQL)
        assert order == ["open", *READ]

    hold(play, 1)


def test_term_report_for_an_earlier_read_never_counts():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        telling(rest, TermReport(2, 1, 2))
        denying(rest)
        with unconfirmed():
            await database.read(SQL, deadline_seconds=0.1)

    hold(play)


def test_voter_with_a_later_term_does_not_confirm():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        rest[0].report = lambda: TermReport(2)
        order = record_requests(node, rest)
        await database.read(SQL)
        assert sorted(order) == sorted([*BESIDE, "terms"])

    hold(play)


def test_newly_reported_term_counts_from_the_next_read_on():
    """The leader may have read in an earlier term, and have been elected again before the voter's report."""

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        telling(rest, TermReport(3, 7, 3))
        order = record_requests(node, rest)
        await database.read(SQL)
        assert once(order) == [*READ, "still?"]
        order.clear()
        await database.read(SQL)
        assert order == BESIDE

    hold(play)


@pytest.mark.parametrize("word", [TermReport(3, 1, 3), TermReport(3, 7, 2), TermReport(3)])
def test_term_of_another_leader_or_none_confirms_nothing(word: TermReport):
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        telling(rest, word)
        for _ in range(2):
            await database.read(SQL)
        denying(rest)
        with unconfirmed():
            await database.read(SQL, deadline_seconds=0.1)

    hold(play)


def test_known_term_is_forgotten_when_the_leader_changes():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        for connection in node.connections:
            connection.close()
        node.name = "controller-9-9"
        node.script = cluster_of(node, rest)
        for other in rest:
            other.script = reporting_leader(9, "controller-9-9")
        order = record_requests(node, rest)
        await database.read(SQL)
        assert once(order) == ["open", *READ, *AFTER]
        await met(database)
        denying(rest)
        with unconfirmed():
            await database.read(SQL, deadline_seconds=0.1)
        assert node.statements.count(SQL) >= 3

    hold(play)


@pytest.mark.parametrize("nothing", [SILENCE, END, None])
def test_read_succeeds_if_voters_report_no_terms(nothing: object):
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        telling(rest, nothing)
        for _ in range(3):
            assert (await database.read(SQL, deadline_seconds=2)).rows == ((1,),)

    hold(play)


def test_voters_added_during_a_read_raise_the_needed_confirmations():
    """With three voters, one other voter must confirm. With five, two must."""

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        three, five = naming_these(node, rest[:2], rest[2:]), naming_these(node, rest)
        told = node.script
        node.script = lambda request: three if request.type == RequestType.CLUSTER else told(request)
        await met(database)
        node.script = lambda request: five if request.type == RequestType.CLUSTER else told(request)
        denying(rest[1:])
        with unconfirmed():
            await database.read(SQL, deadline_seconds=0.1)
        rest[3].script = reporting_leader(7, node.name)
        assert (await database.read(SQL, deadline_seconds=2)).rows == ((1,),)

    hold(play, 5)


def test_report_of_a_former_voter_does_not_count():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        before, after = naming_these(node, rest[:2], rest[2:]), naming_these(node, rest[2:], rest[:2])
        told = node.script
        node.script = lambda request: before if request.type == RequestType.CLUSTER else told(request)
        await met(database)
        node.script = lambda request: after if request.type == RequestType.CLUSTER else told(request)
        denying(rest[2:])
        with unconfirmed():
            await database.read(SQL, deadline_seconds=0.1)

    hold(play, 5)


@pytest.mark.parametrize("count", [2, 3])
def test_a_leader_that_leaves_the_voters_needs_a_majority_without_itself(count: int):
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        gone = members((7, node.name, SPARE), *((i, n.name, VOTER) for i, n in enumerate(rest[:count], 1)))
        told = node.script
        node.script = lambda request: gone if request.type == RequestType.CLUSTER else told(request)
        denying(rest)
        rest[1].script = reporting_leader(7, node.name)
        telling([rest[0], rest[2]], TermReport(2))
        with unconfirmed():
            await database.read(SQL, deadline_seconds=0.1)

    hold(play, 4)


@pytest.mark.parametrize(
    "stepped_down", [failure(errors.NOT_FOUND, "no database opened"), failure(errors.NOT_LEADER, "not leader")]
)
def test_members_from_a_deposed_leader_are_ignored_and_read_is_retried(stepped_down: bytes):
    """The members may come from a newer leader's log, in which the confirming voters are a majority."""

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        del node.asked[:]
        answering(node, rest, query=stepped_down, members=naming_these(node, rest[:1]))
        assert (await database.read(SQL)).rows == ((1,),)
        assert node.statements.count(SQL) == 2
        assert not node.connections[0].usable

    hold(play, 4)


@pytest.mark.parametrize("first", [failure(errors.ERROR, "unrecognized cluster format"), rows(5)])
def test_connection_is_closed_if_the_node_returns_no_members(first: bytes):
    """The node's next response would be taken for the answer to another request."""

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        answering(node, rest, members=first)
        with contextlib.suppress(errors.Refused):
            await database.read(SQL)
        assert not node.connections[0].usable

    hold(play)


def test_read_without_rows_raises_not_ready_at_its_deadline():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        answering(node, rest, query=SILENCE)
        began = asyncio.get_running_loop().time()
        with pytest.raises(errors.NotReady):
            await database.read(SQL, deadline_seconds=0.1)
        assert asyncio.get_running_loop().time() - began < 5
        assert not node.connections[0].usable

    hold(play)


def test_read_is_not_confirmed_concurrently_if_only_two_voters_remain():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        two = naming_these(node, rest[:1], rest[1:])
        told = node.script
        node.script = lambda request: two if request.type == RequestType.CLUSTER else told(request)
        denying(rest)
        with unconfirmed():
            await database.read(SQL, deadline_seconds=0.1)

    hold(play)


def test_late_term_report_about_the_previous_leader_is_ignored():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        confirmer = await knowing(node)
        old = await node.connect()
        late: list[asyncio.Future[TermReport]] = []

        class Slow:
            def ask(self, told: Callable[[TermReport | None], None], *, deadline_seconds: float) -> bool:
                late.append(asyncio.get_running_loop().create_future())
                late[-1].add_done_callback(lambda done: told(done.result()))
                return True

            def close(self) -> None:
                pass

        for voter in confirmer._term_servers.values():
            voter._connection = Slow()
        round_ = await asked(confirmer, old)
        node.name = "controller-9-9"
        new = await node.connect()
        node.script = cluster_of(node, rest)
        for other in rest:
            other.script = reporting_leader(9, "controller-9-9")
        deadline = asyncio.get_running_loop().time() + 5
        await confirmer.confirm(new, naming_nine(node, rest), deadline=deadline)
        late[0].set_result(TermReport(5, 7, 5))
        await asyncio.sleep(0.01)
        assert round_ is not None
        assert confirmer._led_term == 0
        confirmer.close()

    hold(play)


def test_term_reported_after_sending_does_not_confirm_that_read():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        confirmer = await knowing(node)
        round_ = await asked(confirmer, await node.connect())
        await round_.outcome(5)
        assert round_.confirmed_by == {rest[0].name}
        round_.record(confirmer._term_servers[rest[1].name], TermReport(5, 7, 5))
        assert confirmer._led_term == 5
        assert round_.confirmed_by == {rest[0].name}
        confirmer.close()

    hold(play)


def test_silent_voter_is_not_asked_for_terms_by_every_read():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await database.read(SQL)
        telling(rest, SILENCE)
        for _ in range(10):
            await database.read(SQL)
        assert [other.terms_asked for other in rest] == [1, 0]

    hold(play)


def test_only_the_local_node_is_asked_if_it_confirms():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        node.own_name = rest[1].name
        await met(database)
        before = [other.terms_asked for other in rest]
        for _ in range(5):
            await database.read(SQL)
        assert [other.terms_asked for other in rest] == [before[0], before[1] + 5]

    hold(play)


def test_link_to_a_former_voter_is_closed():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        connections = {name: voter._connection for name, voter in database._leader_check._term_servers.items()}
        fewer = naming_these(node, rest[1:], rest[:1])
        told = node.script
        node.script = lambda request: fewer if request.type == RequestType.CLUSTER else told(request)
        for _ in range(2):
            await database.read(SQL)
        gone = connections[rest[0].name]
        assert isinstance(gone, FakeTerms)
        assert gone.closed
        assert rest[0].name not in database._leader_check._term_servers

    hold(play, 4)


def test_voter_without_terms_is_not_dialled_by_every_read(monkeypatch: pytest.MonkeyPatch):
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        telling(rest, None)
        dialled: list[str] = []
        real = node.to_terms

        async def count(name: str, *, deadline: float) -> FakeTerms:
            dialled.append(name)
            return await real(name, deadline=deadline)

        node.to_terms = count  # type: ignore[method-assign]
        for _ in range(10):
            await database.read(SQL)
            await asyncio.sleep(0.005)
        assert len(dialled) <= 2

    hold(play)


def test_refused_read_is_also_confirmed_concurrently():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        answering(node, rest, query=failure(errors.ERROR, "no such table"))
        order = record_requests(node, rest)
        with pytest.raises(errors.Refused, match="no such table"):
            await database.read(SQL)
        assert order == BESIDE
        assert node.connections[0].usable

    hold(play)


def test_a_leader_that_is_busy_with_a_checkpoint_is_asked_again():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        answering(node, rest, query=failure(errors.BUSY, "checkpoint in progress"))
        assert (await database.read(SQL)).rows == ((1,),)

    hold(play)


def test_rows_of_several_parts_are_read_in_the_same_round_trip():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        answering(node, rest, query=rows(1, 2, done=False) + rows(3))
        order = record_requests(node, rest)
        assert (await database.read(SQL)).rows == ((1,), (2,), (3,))
        assert order == BESIDE

    hold(play)


def test_a_read_is_sent_before_its_voters_are_asked(monkeypatch: pytest.MonkeyPatch):
    """The voters answer faster than the leader, so the read must not wait behind the requests to them."""

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        await met(database)
        order: list[str] = []
        send = Connection.send
        monkeypatch.setattr(Connection, "send", lambda channel, data: order.append("sent") or send(channel, data))
        for other in rest:
            other.report = lambda: order.append("asked") or TermReport(1, 7, 1)  # type: ignore[func-returns-value]
        await database.read(SQL)
        assert order == ["sent", "asked"]

    hold(play)


def test_a_voter_that_was_late_is_asked_last_for_a_while(monkeypatch: pytest.MonkeyPatch):
    class Slow:
        def ask(self, told: Callable[[TermReport | None], None], *, deadline_seconds: float) -> bool:
            asyncio.get_running_loop().call_later(0.05, told, TermReport(1, 7, 1))
            return True

        def close(self) -> None:
            pass

    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        confirmer = await knowing(node)
        connection = await node.connect()
        first = confirmer._term_servers[rest[0].name]
        first._connection = Slow()
        node.own_name = first.name
        monkeypatch.setattr(voter_poll, "_TIMEOUT_SECONDS", 0.001)
        round_ = await asked(confirmer, connection)
        await round_.outcome(5)
        assert round_.confirmed_by == {rest[1].name}
        before = rest[1].terms_asked
        await (await asked(confirmer, connection)).outcome(5)
        assert rest[1].terms_asked == before + 1
        assert not first._waiting
        confirmer.close()

    hold(play)


async def knowing(node: FakeNode) -> AsyncLeaderCheck:
    """Return a new confirmer that knows the voters and a term, to test events between its request and the read."""
    confirmer = AsyncLeaderCheck(node)
    connection = await node.connect()
    while not confirmer._led_term:
        await confirmer.confirm(connection, await connection.cluster(), deadline=soon())
        await asyncio.sleep(0.01)
    assert confirmer._led_term == 1
    return confirmer


async def asked(confirmer: AsyncLeaderCheck, connection: Connection) -> Round:
    """Start the round of confirmation for a read that is sent now over this connection."""
    round_ = confirmer.start_voter_poll(connection)
    assert round_ is not None
    round_.begin()
    return round_


def soon() -> float:
    return asyncio.get_running_loop().time() + 5


def test_epoch_change_during_a_round_leaves_the_read_unconfirmed():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        confirmer = await knowing(node)
        connection = await node.connect()
        round_ = await asked(confirmer, connection)
        said, told = await connection.answer_as_leader(Query(SQL), lambda: None)
        assert isinstance(said.returned, Rows)
        assert await confirmer.is_confirmed(round_, connection, told)
        round_ = await asked(confirmer, connection)
        node.identity = "epoch 2"
        assert not await confirmer.is_confirmed(round_, connection, told)
        # Nor does anybody ask for a connection that was made under the earlier one, nor believe its terms.
        assert confirmer.start_voter_poll(connection) is None
        assert confirmer._led_term == 0
        confirmer.close()

    hold(play)


def test_term_request_in_flight_does_not_count_for_a_later_read():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        confirmer = await knowing(node)
        first, second = await node.connect(), await node.connect()
        early = await asked(confirmer, first)
        # The first request is answered already; a later read needs another.
        telling(rest, TermReport(2))
        late = await asked(confirmer, second)
        await early.outcome(5)
        await late.outcome(5)
        assert (len(early.confirmed_by), len(late.confirmed_by)) == (1, 0)
        confirmer.close()

    hold(play)


def test_confirmation_metric_counts_each_read_once():
    async def play(node: FakeNode, rest: list[FakeNode], database: Database) -> None:
        heard: list[str] = []
        confirmer = AsyncLeaderCheck(node, heard.append)
        shared = Database(node, "data", confirmer)
        for _ in range(4):
            await shared.read(SQL)
            await asyncio.sleep(0.01)
        assert heard == ["after", "after", "beside", "beside"]
        denying(rest)
        telling(rest, TermReport(2, 1, 2))
        with unconfirmed(), contextlib.suppress(errors.NotLeader):
            await shared.read(SQL, deadline_seconds=0.1)
        assert set(heard[4:]) == {"unconfirmed"}
        shared.close()
        confirmer.close()

    hold(play)
