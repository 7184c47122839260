"""The search for a leader: concurrent callers share one request at a time to each controller."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from dbaccessor import errors
from dbaccessor.client.connectors import MemberConnector, OutsideConnector
from dbaccessor.dqlite.local_node import Probe
from dbaccessor.network import handshake
from dbaccessor.network.dial import AddressBook, Caller, Conversation, Dialer, DialError
from dbaccessor.network.handshake import Answer
from dbaccessor.state.identity import Epoch
from fakes import jumping_loop
from message_facts import with_facts
from samples import timings


class Questions:
    """Fakes a request to a controller, which is not the leader until `leads` is set, and responds after a delay."""

    def __init__(self, seconds: float = 0.01) -> None:
        self.count = self.at_once = self.most_at_once = 0
        self.leads = False
        self._seconds = seconds

    async def ask(self, *_: object) -> Answer:
        self.count += 1
        self.at_once += 1
        self.most_at_once = max(self.most_at_once, self.at_once)
        try:
            await asyncio.sleep(self._seconds)
        finally:
            self.at_once -= 1
        return Answer(accepted=True, cluster_uuid="uuid", name="controller-1-1", leading=self.leads)


async def reach(name: str, *, deadline: float) -> str:
    """A fake connection to the leader."""
    return name


def soon(seconds: float = 5) -> float:
    return asyncio.get_running_loop().time() + seconds


def test_concurrent_leader_searches_share_requests_and_back_off(monkeypatch: pytest.MonkeyPatch):
    questions = Questions()
    monkeypatch.setattr(Conversation, "ask", questions.ask)

    async def play() -> None:
        connector = OutsideConnector(lambda: {"0": "127.0.0.1"})
        searches = [asyncio.create_task(connector.to_leader(deadline=soon(60))) for _ in range(50)]
        await asyncio.sleep(1)
        assert 10 <= questions.count <= 50
        searches[0].cancel()
        ends = await asyncio.gather(*searches, return_exceptions=True)
        assert [type(end) for end in ends] == [asyncio.CancelledError, *[errors.NotReady] * 49]

    jumping_loop.run(play())
    assert questions.most_at_once == 1
    assert questions.count <= 300


class NodeManager:
    """A fake local node, which reports `follows` as its leader."""

    def __init__(self, follows: str = "") -> None:
        self.follows = follows
        self.questions = 0

    async def probe(self, deadline_seconds: float) -> Probe:
        self.questions += 1
        await asyncio.sleep(0)
        return Probe(self.follows, ())


def member(own: NodeManager) -> MemberConnector:
    dialer = Dialer(Caller("uuid", None, "0", 1), AddressBook(addresses={"1": "127.0.0.1"}), timings.PATIENT)
    return MemberConnector(dialer, lambda: own)  # type: ignore[arg-type,return-value]


@pytest.mark.parametrize("connects", [False, True])
@pytest.mark.parametrize("own_knows", [False, True])
def test_search_returns_the_first_answer_of_own_node_or_peer(
    own_knows: bool, connects: bool, monkeypatch: pytest.MonkeyPatch
):
    own, questions = NodeManager(), Questions(60 if own_knows else 0.01)
    monkeypatch.setattr(Conversation, "ask", questions.ask)

    async def play() -> None:
        connector = member(own)
        monkeypatch.setattr(connector, "to_member", reach)
        ask = connector.to_leader if connects else connector.leader_name
        searches = [asyncio.create_task(ask(deadline=soon())) for _ in range(50)]
        await asyncio.sleep(0.1)
        # They share their questions: one every few milliseconds, however many wait.
        assert own.questions <= 100
        own.follows, questions.leads = "controller-1-1" if own_knows else "", True
        async with asyncio.timeout(2):
            assert set(await asyncio.gather(*searches)) == {"controller-1-1"}

    jumping_loop.run(play())


def test_search_abandons_an_unreachable_leader_once_another_leads(monkeypatch: pytest.MonkeyPatch):
    own = NodeManager("controller-1-1")
    monkeypatch.setattr(Conversation, "ask", Questions().ask)

    async def play() -> None:
        connector = member(own)

        async def reach(name: str, *, deadline: float) -> str:
            if name == "controller-1-1":
                await asyncio.sleep(60)  # Nothing refuses, nothing answers.
            return f"a connection to {name}"

        connector.to_member = reach  # type: ignore[method-assign,assignment]
        search = asyncio.create_task(connector.to_leader(deadline=asyncio.get_running_loop().time() + 5))
        await asyncio.sleep(0.05)
        own.follows = "controller-2-2"
        async with asyncio.timeout(4):
            assert await search == "a connection to controller-2-2"  # type: ignore[comparison-overlap]

    jumping_loop.run(play())


def test_failed_search_raises_not_ready_with_the_dial_error(monkeypatch: pytest.MonkeyPatch):
    async def nobody(_: Conversation) -> Answer:
        raise DialError("controller 1 does not answer")

    async def play() -> None:
        with pytest.raises(errors.NotReady, match="controller 1 does not answer"):
            await member(NodeManager()).to_leader(deadline=soon(0.1))

    monkeypatch.setattr(Conversation, "ask", nobody)
    jumping_loop.run(play())


def test_search_without_addresses_says_so():
    async def play() -> None:
        with pytest.raises(errors.NotReady, match="no addresses are known"):
            await OutsideConnector(dict).to_leader(deadline=soon(0.1))

    jumping_loop.run(play())


def test_search_that_times_out_before_asking_does_not_blame_the_cluster(monkeypatch: pytest.MonkeyPatch):
    async def play() -> None:
        with pytest.raises(errors.NotReady, match="reached: the timeout expired before any member"):
            await OutsideConnector(lambda: {"0": "127.0.0.1"}).to_leader(deadline=soon(0.1))

    monkeypatch.setattr(OutsideConnector, "_ask_own", lambda _: asyncio.sleep(1, ""))
    jumping_loop.run(play())


def test_error_in_the_address_callback_is_raised_immediately():
    async def play() -> None:
        with pytest.raises(ZeroDivisionError):
            await OutsideConnector(lambda: {"0": str(1 // 0)}).to_leader(deadline=soon(60))

    asyncio.run(play())


def test_connector_follows_only_the_first_of_two_rival_epochs(monkeypatch: pytest.MonkeyPatch):
    leading: dict[str, Epoch] = {}

    async def ask(conversation: Conversation) -> Answer:
        ip = conversation.address
        if ip not in leading:
            raise DialError(f"{ip} does not answer")
        return Answer(
            accepted=True,
            controller_id=ip[-1],
            cluster_uuid="u",
            epoch=leading[ip],
            name=f"node-{ip[-1]}",
            leading=True,
        )

    async def play() -> None:
        connector = OutsideConnector(lambda: {"1": "127.0.0.1", "2": "127.0.0.2"})

        async def reach(name: str, *, deadline: float) -> str:
            return name

        async def found(epochs: dict[str, Epoch]) -> object:
            leading.clear()
            leading.update(epochs)
            return await connector.to_leader(deadline=asyncio.get_running_loop().time() + 0.5)

        monkeypatch.setattr(connector, "to_member", reach)
        first, second = Epoch(2, "aa"), Epoch(2, "bb")
        assert await found({"127.0.0.1": first}) == "node-1"
        assert await found({"127.0.0.1": first, "127.0.0.2": second}) == "node-1"
        with pytest.raises(errors.NotReady, match=with_facts("member 2", "two epochs", 2, "aa", "bb")):
            await found({"127.0.0.2": second})
        with pytest.raises(errors.NotReady, match="member 2 belongs to another cluster or epoch"):
            await found({"127.0.0.2": Epoch(1, "aa")})
        assert await found({"127.0.0.2": Epoch(3, "bb")}) == "node-2"

    monkeypatch.setattr(Conversation, "ask", ask)
    jumping_loop.run(play())


class Peer:
    """A controller that answers over real connections, once `may` is set."""

    def __init__(self) -> None:
        self.port = self.questions = self.connections = self.open = 0
        self.leads = False
        self.may = asyncio.Event()
        self.may.set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self.open += 1
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                await reader.readexactly(handshake.body_length(await reader.readexactly(handshake.HEADER.size)))
                self.questions += 1
                await self.may.wait()
                answer = Answer(
                    accepted=True, cluster_uuid="u", epoch=Epoch(1, "a"), name="controller-2-2", leading=self.leads
                )
                writer.write(handshake.encode(answer))
        writer.transport.abort()
        self.open -= 1

    async def wait_for_questions(self, count: int) -> None:
        async with asyncio.timeout(20):
            while self.questions < count:
                await asyncio.sleep(0.001)


@contextlib.asynccontextmanager
async def peer(ip: str = "127.0.0.1", port: int = 0) -> AsyncIterator[Peer]:
    """Serve, and check at the end that no connection is left open."""
    one = Peer()
    async with await asyncio.start_server(one.serve, ip, port) as server:
        one.port = server.sockets[0].getsockname()[1]
        yield one
        # Connections are served in order, so this is the last one.
        reader, writer = await asyncio.open_connection(ip, one.port)
        writer.write_eof()
        with contextlib.suppress(ConnectionError):
            await reader.read()
        writer.close()
        async with asyncio.timeout(5):
            while one.open:
                await asyncio.sleep(0.001)


def test_overlapping_searches_share_one_connection_and_close_it():
    async def play() -> None:
        async with peer() as one:
            asking = OutsideConnector(lambda: {"1": "127.0.0.1"}, port=one.port)
            first, second = (asyncio.create_task(asking.to_leader(deadline=soon(60))) for _ in range(2))
            for search in (first, second):
                await one.wait_for_questions(one.questions + 3)
                search.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await search
            assert one.connections == 1

    asyncio.run(play())


@pytest.mark.parametrize("turns", range(12))
def test_cancelled_search_leaves_no_connection_open(turns: int):
    async def play() -> None:
        async with peer() as one:
            asking = OutsideConnector(lambda: {"1": "127.0.0.1"}, port=one.port)
            search = asyncio.create_task(asking.to_leader(deadline=soon()))
            for _ in range(turns):
                await asyncio.sleep(0)
            search.cancel()
            with pytest.raises(asyncio.CancelledError):
                await search

    asyncio.run(play())


def test_slow_leader_is_asked_once_while_others_are_polled():
    async def play() -> None:
        async with peer() as one, peer("127.0.0.2", one.port) as slow:
            slow.leads = True
            slow.may.clear()
            asking = OutsideConnector(lambda: {"1": "127.0.0.1", "2": "127.0.0.2"}, port=one.port)
            search = asyncio.create_task(asking.leader_name(deadline=soon(60)))
            await one.wait_for_questions(4)
            slow.may.set()
            assert await search == "controller-2-2"
            assert slow.questions == 1

    asyncio.run(play())


@pytest.mark.parametrize(
    ("last_leader", "reason"),
    [("controller-1-1", "takes no more clients"), ("controller-2-2", "controller-2-2 could not be reached in time")],
)
def test_the_deadline_does_not_hide_why_the_same_leader_refused(last_leader, reason, monkeypatch):
    own = NodeManager("controller-1-1")
    monkeypatch.setattr(Conversation, "ask", Questions().ask)

    async def play() -> None:
        connector, deadline = member(own), soon(2)

        async def refuse(name, _is_extra, _reuse):
            if soon(1) < deadline:
                raise errors.NotReady("takes no more clients")
            own.follows = last_leader
            await asyncio.sleep(60)

        monkeypatch.setattr(connector.dialer, "open_client", refuse)
        with pytest.raises(errors.NotReady, match=reason):
            await connector.to_leader(deadline=deadline)

    jumping_loop.run(play())
