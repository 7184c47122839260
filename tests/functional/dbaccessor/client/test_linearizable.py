"""A leader that was paused and deposed still has stale data, which a linearizable read must never return."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from clusters.loopback import Cluster
from clusters.rows import retry_transaction
from dbaccessor import errors
from dbaccessor.client.aio import shared_write
from dbaccessor.client.aio.database import Consistency, Database, Transaction, allow_unlisted
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.client.aio.voter_poll import Round
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.connection import Connection, Query
from dbaccessor.state.identity import controller_of

TRIALS = 3
# A controller looks at its node four times a second.
STEADY_SECONDS = 0.6
# A request at a frozen leader must outlast an election and the new leader's write, even on a busy machine.
PATIENT_SECONDS = 90


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path, 81) as made:
        yield made


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory):
    """Three controllers shared by the tests below. Any controller that a test freezes is resumed afterwards."""
    with Cluster(tmp_path_factory.mktemp("three"), 62) as made:
        made.form(3)
        yield made


def database(cluster: Cluster, *numbers: int) -> Database:
    return Database(cluster.connector(*numbers), "t", gate=allow_unlisted)


class Followed:
    """A connector that records the node that it took for the leader, and its connections to that node.

    A thawed leader handles its connections in the order in which data arrived. `call_ahead` sends a request that nobody
    waits for, so that the leader reads whatever is queued after it, however late, before it learns that it has been
    deposed.
    """

    def __init__(self, inner: OutsideConnector) -> None:
        self._inner = inner
        self.leaders: list[int] = []
        self._connections: list[Connection] = []
        self._called_ahead = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    async def to_leader(self, *, deadline: float) -> Connection:
        connection = await self._inner.to_leader(deadline=deadline)
        self.leaders.append(int(controller_of(connection.name)))
        self._connections.append(connection)
        decoder = connection._inbox.decoder
        following = decoder.next

        def without_the_answer_to_nobody() -> wire.Response | None:
            said = following()
            if self._called_ahead and isinstance(said, wire.Server):
                self._called_ahead -= 1
                return following()
            return said

        decoder.next = without_the_answer_to_nobody  # type: ignore[method-assign]
        return connection

    async def leader_name(self, *, deadline: float) -> str:
        """Report no leader. Otherwise the caller could abandon the frozen leader before the others have written."""
        return ""

    def call_ahead(self) -> None:
        for connection in self._connections:
            if connection.usable:
                connection._writer.write(wire.encode(wire.Request(wire.RequestType.LEADER, (0,))))
                self._called_ahead += 1

    def waits(self) -> bool:
        """Whether a request to a leader is pending."""
        return any(connection.waiting for connection in self._connections)


async def set_value(where: Database, value: int) -> None:
    async def write(tx: Transaction) -> None:
        await tx.execute("CREATE TABLE IF NOT EXISTS t (k INTEGER NOT NULL PRIMARY KEY, v INTEGER NOT NULL)")
        await tx.execute("INSERT INTO t (k, v) VALUES (1, ?) ON CONFLICT (k) DO UPDATE SET v = excluded.v", (value,))

    await retry_transaction(where, write, seconds=PATIENT_SECONDS / 2)


async def eventually(fact: Callable[[], bool]) -> None:
    async with asyncio.timeout(20):
        while not await asyncio.to_thread(fact):
            await asyncio.sleep(0.02)


async def known_leader(cluster: Cluster) -> int:
    async with asyncio.timeout(PATIENT_SECONDS):
        while (leader := await asyncio.to_thread(cluster.leader, 0)) is None:
            await asyncio.sleep(0.02)
    return leader


async def read_past_a_thawing_leader(
    cluster: Cluster,
    count: int,
    ask: Callable[[Database], Awaitable[int]],
    *,
    late: bool,
    enough: Callable[[list[tuple[int, int]]], bool],
) -> list[tuple[int, int]]:
    """Freeze the leader with a request pending, let a new leader be elected and write, and then thaw the old one.

    Return (the response, the value that the new leader wrote) for each trial in which the request was queued at the
    frozen leader. With `late`, the request is sent only after the write was acknowledged.
    """
    numbers = range(count)
    found: list[tuple[int, int]] = []
    trial = 0
    while not enough(found):
        trial += 1
        assert trial < 12 * TRIALS, found
        await asyncio.to_thread(cluster.settled, count, steady_seconds=STEADY_SECONDS)
        # The asker has met the leader before: its connections to it and to the voters are open.
        connector = Followed(cluster.connector(*numbers))
        asker = Database(connector, "t", gate=allow_unlisted)
        await set_value(asker, 10 * trial)
        for _ in range(3):
            await ask(asker)  # By the third, a read knows whom to ask beside it, and a term.
        old = await known_leader(cluster)
        cluster.freeze(old)
        try:
            if late:
                connector.call_ahead()
            else:
                answer = asyncio.create_task(ask(asker))
            writer = database(cluster, *(n for n in numbers if n != old))
            await set_value(writer, 10 * trial + 1)
            writer.close()
            if late:
                answer = asyncio.create_task(ask(asker))
                while not (answer.done() or connector.waits()):
                    await asyncio.sleep(0.001)
            # Whoever has found the new leader may have asked it before the write: then the old value is the truth.
            waited = not answer.done() and set(connector.leaders) == {old}
        finally:
            cluster.signal(old, signal.SIGCONT)
        got = await answer
        if waited:
            found.append((got, 10 * trial + 1))
        asker.close()
    return found


def reading(consistency: Consistency) -> Callable[[Database], Awaitable[int]]:
    async def ask(where: Database) -> int:
        found = await where.read("SELECT v FROM t", consistency=consistency, deadline_seconds=PATIENT_SECONDS)
        return int(found.rows[0][0])

    return ask


async def reading_in_a_transaction(where: Database) -> int:
    async def poll(tx: Transaction) -> int:
        await tx.query("SELECT count(*) FROM t")
        return int((await tx.query("SELECT v FROM t")).rows[0][0])

    return await where.run(poll, read_only=True, deadline_seconds=PATIENT_SECONDS)


async def writing_nothing(where: Database) -> int:
    """A write that finds nothing to do and reports why, as when a lease is denied."""

    async def claim(tx: Transaction) -> int:
        await tx.execute("UPDATE t SET v = -1 WHERE v < -1")
        await tx.execute("INSERT INTO t (k, v) VALUES (1, -1) ON CONFLICT (k) DO NOTHING")
        return int((await tx.query("SELECT v FROM t")).rows[0][0])

    return await where.run(claim, deadline_seconds=PATIENT_SECONDS)


async def updating_to_the_same(where: Database) -> int:
    """SQLite counts a row that is updated to its current values, but writes no page, so Raft is not involved."""
    seen = 0

    async def update(tx: Transaction) -> int:
        nonlocal seen
        seen = int((await tx.query("SELECT v FROM t")).rows[0][0])
        result = await tx.execute("UPDATE t SET v = ?", (seen,))
        assert result.rows_affected == 1
        return seen

    return await where.run(update, deadline_seconds=PATIENT_SECONDS)


async def sharing_an_empty_write(where: Database) -> int:
    with mock.patch.object(shared_write, "_RECENT_SECONDS", 60):  # Otherwise a confirmed query would go first.
        result = await where.execute("UPDATE t SET v = v RETURNING v", deadline_seconds=PATIENT_SECONDS)
    return int(result.returned.scalar())


@pytest.mark.parametrize("count", [1, 2, pytest.param(5, marks=pytest.mark.long)])
def test_clusters_of_other_sizes_read_and_write(cluster: Cluster, count: int):
    cluster.form(count)

    async def play() -> None:
        where = database(cluster, *range(count))
        for value in range(5):
            await set_value(where, value)
            assert await reading("linearizable")(where) == value
            assert await reading_in_a_transaction(where) == value
            assert await writing_nothing(where) == value
        where.close()

    asyncio.run(play())


def test_survivor_of_two_voters_serves_no_read_without_quorum(cluster: Cluster):
    cluster.form(2)

    async def play() -> None:
        where = database(cluster, 0, 1)
        await set_value(where, 1)
        leader = await asyncio.to_thread(cluster.leader, 0)
        cluster.freeze(1 - (leader or 0))
        try:
            with pytest.raises(errors.NotReady):
                await where.read("SELECT v FROM t", deadline_seconds=1)
        finally:
            cluster.signal(1 - (leader or 0), signal.SIGCONT)
        assert await reading("linearizable")(where) == 1
        where.close()

    asyncio.run(play())


def find_no_old_answer(cluster: Cluster, count: int, ask: Callable[[Database], Awaitable[int]], late: bool) -> None:
    # Put late, a question is answered by the old leader in every third trial only.
    trials = 2 * TRIALS if late else TRIALS
    found = asyncio.run(
        read_past_a_thawing_leader(cluster, count, ask, late=late, enough=lambda found: len(found) == trials)
    )

    assert [answer for answer, _ in found] == [truth for _, truth in found]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_five_members_serve_no_stale_read(cluster: Cluster):
    cluster.form(5)

    find_no_old_answer(cluster, 5, reading_in_a_transaction, late=False)


@pytest.mark.parametrize(
    ("late", "ask"),
    [
        (True, reading("linearizable")),
        # What these read is confirmed afterwards, so it is not even as old as the moment at which they began.
        (False, writing_nothing),
        pytest.param(False, sharing_an_empty_write, marks=pytest.mark.long),
        pytest.param(False, updating_to_the_same, marks=pytest.mark.long),
        pytest.param(False, reading_in_a_transaction, marks=pytest.mark.long),
    ],
)
def test_three_members_serve_no_stale_read(three: Cluster, late: bool, ask: Callable[[Database], Awaitable[int]]):
    find_no_old_answer(three, 3, ask, late)


# It repeats an election until the read wins a race, which can take a minute.
@pytest.mark.long
@pytest.mark.parametrize("late", [False, True])
def test_unconfirmed_reads_return_stale_values(three: Cluster, late: bool):
    """The mode's name warns of stale values. This also proves that the test above would detect them."""

    def one_is_old(found: list[tuple[int, int]]) -> bool:
        return any(answer < truth for answer, truth in found)

    asyncio.run(read_past_a_thawing_leader(three, 3, reading("leader"), late=late, enough=one_is_old))


class Held(Followed):
    """Asks a read's voters immediately, but holds the read back from the leader until released."""

    def __init__(self, inner: OutsideConnector) -> None:
        super().__init__(inner)
        self.go = asyncio.Event()

    async def to_leader(self, *, deadline: float) -> Connection:
        connection = await super().to_leader(deadline=deadline)
        answer = connection.answer_as_leader

        async def held(query: Query, sent: Callable[[], None], **named: Any) -> Any:
            sent()
            await self.go.wait()
            return await answer(query, sent, **named)

        connection.answer_as_leader = held  # type: ignore[method-assign]
        return connection


class Asking(AsyncLeaderCheck):
    """A confirmer that records which voters it asked concurrently with each read."""

    def __init__(self, members: Any) -> None:
        super().__init__(members)
        self.rounds: list[Round | None] = []

    def start_voter_poll(self, connection: Connection) -> Round | None:
        self.rounds.append(super().start_voter_poll(connection))
        return self.rounds[-1]


async def vouched(round_: Round | None) -> bool:
    if round_ is None:
        return False
    await round_.outcome(1)
    return bool(round_.confirmed_by)


@pytest.mark.long
def test_leader_deposed_after_confirmation_serves_only_earlier_readers(three: Cluster):
    """The voters confirmed the first reader's leader before it was frozen, so either value is right.

    A reader that begins after the write was acknowledged must see it, although confirmations and connections are
    shared.
    """

    async def one_trial(trial: int) -> tuple[int, int, int] | None:
        await asyncio.to_thread(three.settled, 3, steady_seconds=STEADY_SECONDS)
        connector = Held(three.connector(0, 1, 2))
        confirmer = Asking(connector)
        connector.go.set()
        early, late = (
            Database(connector, "t", confirmer, gate=allow_unlisted),
            Database(connector, "t", confirmer, gate=allow_unlisted),
        )
        await set_value(early, 10 * trial)
        for _ in range(3):
            assert [await reading("linearizable")(where) for where in (early, late)] == [10 * trial] * 2
        await eventually(lambda: three.leader(0) is not None)
        old = await asyncio.to_thread(three.leader, 0)
        assert old is not None
        connector.go.clear()
        first = asyncio.create_task(reading("linearizable")(early))
        asked = len(confirmer.rounds)
        while len(confirmer.rounds) == asked:
            await asyncio.sleep(0.001)
        named = await vouched(confirmer.rounds[-1])  # Nobody has, where this machine took its time.
        three.freeze(old)
        connector.call_ahead()
        try:
            writer = database(three, *(n for n in range(3) if n != old))
            await set_value(writer, 10 * trial + 1)
            writer.close()
            connector.go.set()
            second = asyncio.create_task(reading("linearizable")(late))
            await asyncio.sleep(0.1)  # So that both wait in the frozen leader's sockets.
        finally:
            three.signal(old, signal.SIGCONT)
        found = await first, await second, await reading("linearizable")(early)
        for where in (early, late, confirmer):
            where.close()
        return found if named else None

    counted = 0
    for trial in range(1, 6 * TRIALS):
        found = asyncio.run(one_trial(trial))
        if found is not None:
            first, second, third = found
            assert first in (10 * trial, 10 * trial + 1)
            assert (second, third) == (10 * trial + 1,) * 2
            counted += 1
        if counted == TRIALS:
            return
    raise AssertionError("the voters hardly ever vouched for the leader beside the read")


def test_caller_abandons_a_frozen_leader_before_its_deadline(three: Cluster):
    """The frozen leader's connections stay open and silent, long after the others have elected a new leader."""
    three.settled(3, steady_seconds=STEADY_SECONDS)

    async def play() -> None:
        where = database(three, 0, 1, 2)
        await set_value(where, 1)
        leader = await asyncio.to_thread(three.leader, 0)
        assert leader is not None
        three.freeze(leader)
        try:
            async with asyncio.timeout(25):
                await where.run(lambda tx: tx.execute("INSERT INTO t (k, v) VALUES (2, 2)"), deadline_seconds=60)
                found = await where.read("SELECT count(*) FROM t", deadline_seconds=60)
            assert found.rows == ((2,),)
            await where.run(lambda tx: tx.execute("DELETE FROM t WHERE k = 2"))
        finally:
            three.signal(leader, signal.SIGCONT)
        where.close()

    asyncio.run(play())
