"""`FastElection`: when a node is told to start an election because its leader has exited, and when raft decides."""

from __future__ import annotations

import asyncio
import dataclasses
import secrets
import struct
import time
from collections.abc import Callable
from contextlib import closing
from types import SimpleNamespace
from typing import Any, cast
from unittest import mock

import pytest

from dbaccessor import timing
from dbaccessor.dqlite import local_node
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.dqlite.raft.restarts import TERMS_OF_A_START
from dbaccessor.dqlite.workarounds import new_term
from dbaccessor.member.proxy import fast_election
from dbaccessor.member.proxy.fast_election import FastElection, next_leader
from dbaccessor.network import handshake
from dbaccessor.network.dial import DialError
from dbaccessor.network.handshake import Answer
from dbaccessor.network.raft_terms import Listener, Terms
from dbaccessor.state.identity import controller_of, node_name
from fakes import fake_node, jumping_loop
from samples import raft_messages
from samples.raft_messages import (
    append_entries,
    append_entries_result,
    heartbeat,
    install_snapshot,
    opening,
    request_vote,
)

TERM = 3
LATE, OTHER = node_name("1", 11), node_name("2", 12)
# What raft_messages's AppendEntries of one entry makes of the log.
END = LastEntry(TERM, 11)

Answering = Callable[[], Answer]


def refused() -> Answer:
    raise DialError("no process listens") from ConnectionRefusedError()


def silent() -> Answer:
    raise DialError("no answer") from TimeoutError()


def ending() -> Answering:
    """Return a leader that is about to exit, and so closes the connection on the first request."""
    errors = iter([ConnectionResetError()])

    def answer() -> Answer:
        raise DialError("it does not answer") from next(errors, ConnectionRefusedError())

    return answer


def leaderless(last: LastEntry | None = END, leader: str = LATE) -> Answering:
    return lambda: Answer(
        accepted=True, dqlite_id=12, name=OTHER, running=True, leader=leader, log_end_without_leader=last
    )


class Node:
    """A fake voter socket that follows LATE. `told` records the raft message types, by sender."""

    def __init__(self, leader: str = LATE, role: int = 0, *, wins: bool = True) -> None:
        self.dqlite_id = secrets.randbelow(1 << 62) + 100
        self.name = node_name("0", self.dqlite_id)
        self.leader = leader
        self.role = role
        self.wins = wins
        self.told: list[tuple[int, int]] = []
        self.serving: set[asyncio.Task[Any] | None] = set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.serving.add(asyncio.current_task())
        try:
            await reader.readexactly(8)
            while True:
                count, kind, _, _ = struct.unpack("<IBBH", await reader.readexactly(8))
                body = await reader.readexactly(8 * count)
                if kind == 11:
                    await self._be_told(int.from_bytes(body[:8], "little"), reader)
                writer.write(fake_node.leader(11 if self.leader else 0, self.leader) if kind == 0 else self._members())
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        finally:
            writer.close()

    def _members(self) -> bytes:
        return fake_node.members((self.dqlite_id, self.name, self.role), (11, LATE, 0), (12, OTHER, 0))

    async def _be_told(self, sender: int, reader: asyncio.StreamReader) -> None:
        while True:
            kind, length = struct.unpack("<2Q", await reader.readexactly(16))
            header = struct.unpack(f"<{length // 8}Q", await reader.readexactly(length))
            self.told.append((sender, kind))
            if kind == 6:
                assert (sender, header) == (11, (TERM, END.index, END.term))
                self.leader = self.name if self.wins else ""
            elif header[4] == 0:  # No pre-vote.
                self.told[-1] = (sender, header[0])


class FakeConversation:
    def __init__(self, dialer: Any, controller_id: str) -> None:
        self.ask = lambda: dialer.ask(controller_id)

    def close(self) -> None:
        """Nothing is held."""


@pytest.fixture(autouse=True)
def _conversation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fast_election, "Conversation", FakeConversation)


def told(node: Node, late: Answering, other: Answering) -> list[tuple[int, int]]:
    """End the leader's connection, and return the messages that the node gets."""

    async def run() -> None:
        terms = Terms(node.dqlite_id)
        terms.begin(1)
        listener = Listener(terms, 11)
        listener(memoryview(raft_messages.opening(11) + raft_messages.append_entries(TERM, 8)))
        assert fast_election.log_end(terms) is None
        assert listener.end()
        answers = {"1": late, "2": other}

        async def ask(controller_id: str) -> Answer:
            return answers[controller_id]()

        dialer: Any = SimpleNamespace(timing=timing.for_latency(), ask=ask, address_of=controller_of)
        path = "\0" + local_node.bind_address(node.dqlite_id)[1:]
        async with await asyncio.start_unix_server(node.serve, path):
            await FastElection(dialer).start_if_leader_lost(terms)
            await asyncio.gather(*(task for task in node.serving if task is not None))

    asyncio.run(run())
    return node.told


def test_follower_of_an_exited_leader_starts_an_election():
    """Before that, the node gets two messages that make it test its connection to the other voter."""
    assert told(Node(), refused, leaderless()) == [(12, 3), (12, 3), (11, 6)]
    assert (11, 6) in told(Node(), ending(), leaderless())


@pytest.mark.parametrize(
    ("late", "other"),
    [
        pytest.param(lambda: Answer(accepted=True, dqlite_id=11, name=LATE), leaderless(), id="the leader lives"),
        pytest.param(silent, leaderless(), id="the leader may live"),
        pytest.param(refused, refused, id="no majority is left"),
        pytest.param(refused, leaderless(None), id="the other one still hears its leader"),
        pytest.param(refused, leaderless(leader=OTHER), id="another one leads already"),
        pytest.param(refused, leaderless(LastEntry(TERM, 12)), id="the log of the other one is longer"),
        pytest.param(refused, leaderless(LastEntry(TERM + 1, 2)), id="the log of the other one is newer"),
    ],
)
def test_no_election_is_started_unless_every_condition_holds(late: Answering, other: Answering):
    assert (11, 6) not in told(Node(), late, other)


def test_silent_leader_triggers_a_fast_election_before_the_election_timeout():
    class Heard(Exception):
        """The fast election has started."""

    class Watching(FastElection):
        async def start_if_leader_lost(self, terms: Terms) -> None:
            assert fast_election.log_end(terms) == END
            raise Heard

    async def run() -> None:
        terms = Terms(1)
        terms.begin(1)
        listener = Listener(terms, 11)
        listener(memoryview(raft_messages.opening(11) + raft_messages.append_entries(TERM, 8)))
        pace = dataclasses.replace(timing.for_latency(), silence_seconds=0.05)
        with pytest.raises(Heard):
            async with asyncio.timeout(5):
                await Watching(cast(Any, SimpleNamespace(timing=pace))).watch(lambda: terms)
        listener(memoryview(raft_messages.append_entries(TERM, 9)))
        assert fast_election.log_end(terms) is None, "the leader sends again"

    asyncio.run(run())


def silence_until_succession(monkeypatch, heartbeats, paused_seconds=0.0, backed_up_seconds=0.0):
    """Return the time from the leader's last heartbeat to the fast election, without a pause of this process."""

    async def run():
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(time, "monotonic", loop.time)
        begun = loop.create_future()

        class Watching(FastElection):
            async def start_if_leader_lost(self, terms):
                begun.set_result(loop.time())

        terms = Terms(1)
        terms.begin(1)
        listener = Listener(terms, 11)
        listener(memoryview(opening(11)))
        pace = timing.for_latency()
        watching = asyncio.create_task(Watching(SimpleNamespace(timing=pace)).watch(lambda: terms))
        for _ in range(heartbeats):
            await asyncio.sleep(pace.heartbeat_seconds)
            listener(memoryview(append_entries(TERM, 8)))
        loop.now += paused_seconds
        last = loop.time()
        listener.is_backed_up = lambda: loop.time() < last + backed_up_seconds
        seconds = await begun - last
        watching.cancel()
        return seconds

    return jumping_loop.run(run())


@pytest.mark.parametrize("heartbeats", range(20, 28))
def test_a_silent_leader_is_noticed_neither_early_nor_late(monkeypatch, heartbeats):
    assert 0.719 < silence_until_succession(monkeypatch, heartbeats) < 0.781


@pytest.mark.parametrize("heartbeats", range(20, 28))
def test_pause_of_this_process_grants_the_leader_several_heartbeats(monkeypatch, heartbeats):
    assert silence_until_succession(monkeypatch, heartbeats, paused_seconds=60) > 0.36


def test_leader_is_not_silent_while_the_local_node_is_too_busy_to_read(monkeypatch):
    assert 5.36 < silence_until_succession(monkeypatch, 20, backed_up_seconds=5) < 6


@pytest.mark.parametrize("node", [Node(leader=OTHER), Node(leader=""), Node(role=1), Node(role=2)])
def test_non_voter_or_follower_of_another_leader_gets_no_message(node: Node):
    assert told(node, refused, leaderless()) == []


def test_candidate_without_votes_is_made_to_step_down():
    """The message has a later term than the candidate can have reached."""
    *before, (sender, term) = told(Node(wins=False), refused, leaderless())
    assert before == [(12, 3), (12, 3), (11, 6)]
    assert sender == 12 and term > TERM + 3


@pytest.mark.parametrize(("leader", "skips"), [("", True), (LATE, False)])
def test_skip_terms_moves_only_a_leaderless_node_to_a_clock_term(leader: str, skips: bool):
    async def run() -> list[tuple[int, int]]:
        node = Node(leader)
        async with await asyncio.start_unix_server(node.serve, "\0" + local_node.bind_address(node.dqlite_id)[1:]):
            with closing(local_node.LocalNode(node.dqlite_id)) as local:
                await new_term.skip_terms(local, timing.for_latency())
            await asyncio.gather(*(task for task in node.serving if task is not None))
        return node.told

    before = int(time.time())
    terms = [term for _, term in asyncio.run(run())]
    assert all(before <= term // TERMS_OF_A_START <= time.time() for term in terms)
    assert len(terms) == skips


def test_next_leader_has_the_newest_log_and_is_deterministic():
    assert next_leader({1: LastEntry(3, 9), 2: LastEntry(2, 40)}) == 1
    assert next_leader({1: LastEntry(3, 9), 2: LastEntry(3, 10)}) == 2
    assert next_leader({2: LastEntry(3, 9), 1: LastEntry(3, 9)}) == next_leader(
        {1: LastEntry(3, 9), 2: LastEntry(3, 9)}
    )


def test_log_end_keeps_the_wire_name_of_earlier_versions():
    assert b'"bereft-at":{"term":3,"index":11}' in handshake.encode(leaderless()())


# Where the log of a node ends, whose leader is gone.


def speaking(terms: Terms, sender: int, *said: bytes) -> Listener:
    listener = Listener(terms, sender)
    for part in (opening(sender), *said):
        listener(memoryview(part))
    return listener


def test_log_end_is_known_once_the_leader_connection_ends():
    terms = Terms(7)
    terms.begin(1)
    leading = speaking(terms, 8, append_entries(3, 8, 8), heartbeat(3), append_entries(3, 8))
    assert fast_election.log_end(terms) is None
    assert leading.end()
    assert fast_election.log_end(terms) == LastEntry(3, 11)


def test_log_end_excludes_a_truncated_entry():
    terms = Terms(7)
    terms.begin(1)
    assert speaking(terms, 8, append_entries(3, 8), append_entries(3, 64)[:-1]).end()
    assert fast_election.log_end(terms) == LastEntry(3, 11)


def test_log_end_after_a_snapshot_needs_entries():
    """A leader sends heartbeats with the end of its own log while the snapshot is installed."""
    terms = Terms(7)
    terms.begin(1)
    leading = speaking(terms, 8, append_entries(3, 8), install_snapshot(3, b"", b"x"), heartbeat(3))
    assert leading.end()
    assert fast_election.log_end(terms) is None
    assert speaking(terms, 8, install_snapshot(3, b"", b"x"), append_entries(3, 8)).end()
    assert fast_election.log_end(terms) == LastEntry(3, 11)


def test_end_of_a_deposed_leader_connection_is_ignored():
    terms = Terms(7)
    terms.begin(1)
    before = speaking(terms, 8, append_entries(3, 8))
    leading = speaking(terms, 9, append_entries(4, 8))
    before(memoryview(heartbeat(3)))
    assert not before.end()
    assert fast_election.log_end(terms) is None
    assert leading.end()
    assert fast_election.log_end(terms) == LastEntry(4, 11)


def test_end_of_a_connection_without_a_leader_is_ignored():
    terms = Terms(7)
    terms.begin(1)
    speaking(terms, 8, heartbeat(3))
    assert not speaking(terms, 9, append_entries_result(3), request_vote(3, pre=True)).end()
    assert not speaking(terms, 8).end()
    assert fast_election.log_end(terms) is None


def test_end_of_a_replaced_leader_connection_is_ignored():
    terms = Terms(7)
    terms.begin(1)
    before = speaking(terms, 8, heartbeat(3))
    speaking(terms, 8, heartbeat(3))
    assert not before.end()
    assert fast_election.log_end(terms) is None


def test_next_leader_clears_the_log_end():
    terms = Terms(7)
    terms.begin(1)
    assert speaking(terms, 8, append_entries(3, 8)).end()
    assert fast_election.log_end(terms) == LastEntry(3, 11)
    speaking(terms, 9, heartbeat(4))
    assert fast_election.log_end(terms) is None


def stay_connected(node: Node, answers: list[Answering], monkeypatch: pytest.MonkeyPatch) -> int:
    """Let the other voter give these answers, and then end the leader. Return the number of conversations."""
    conversations = []

    def converse(_dialer, address):
        ask = mock.AsyncMock(side_effect=lambda: (answers.pop(0) if answers else leaderless())())
        conversations.append(mock.Mock(address=address, ask=ask))
        return conversations[-1]

    async def run() -> None:
        terms = Terms(node.dqlite_id)
        terms.begin(1)
        listener = Listener(terms, 11)
        listener(memoryview(opening(11) + append_entries(TERM, 8)))
        quick = dataclasses.replace(timing.for_latency(), reach_seconds=0)
        dialer: Any = SimpleNamespace(timing=quick, ask=lambda _: refused(), address_of=controller_of, keyring=object())
        election = FastElection(dialer)

        async def next_tick(_seconds):
            if not answers:
                listener.end()
                await election.start_if_leader_lost(terms)
                raise EOFError

        monkeypatch.setattr(fast_election.ticks, "next_tick", next_tick)
        async with await asyncio.start_unix_server(node.serve, "\0" + local_node.bind_address(node.dqlite_id)[1:]):
            with pytest.raises(EOFError):
                await election.stay_connected(lambda: terms)
            await asyncio.gather(*node.serving)

    monkeypatch.setattr(fast_election, "Conversation", converse)
    asyncio.run(run())
    assert all(conversation.close.called for conversation in conversations)
    return len(conversations)


def following(process: str) -> Answering:
    return lambda: Answer(accepted=True, dqlite_id=12, leader=LATE, process=process)


@pytest.mark.parametrize(
    ("answers", "conversations", "early_probes"),
    [
        pytest.param([following("a")] * 3, 1, 2, id="steady"),
        pytest.param([following("a"), following("b")], 1, 4, id="restarted"),
        pytest.param([refused], 2, 0, id="down"),
        pytest.param([leaderless(leader=OTHER)], 2, 0, id="another leader"),
    ],
)
def test_an_election_finds_the_connections_to_another_follower_open(answers, conversations, early_probes, monkeypatch):
    node = Node()

    assert stay_connected(node, list(answers), monkeypatch) == conversations
    assert node.told.count((12, 3)) == early_probes + 2
    assert node.leader == node.name


def test_unresponsive_node_is_sent_nothing(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(local_node.LocalNode, "probe", mock.AsyncMock(return_value=None))

    assert told(Node(), refused, leaderless()) == []


def test_failed_connection_probe_does_not_prevent_the_election(monkeypatch: pytest.MonkeyPatch):
    send_as = local_node.LocalNode.send_as

    async def fail_for_other(node, sender, data):
        if sender.name == OTHER:
            raise ConnectionResetError
        await send_as(node, sender, data)

    monkeypatch.setattr(local_node.LocalNode, "send_as", fail_for_other)

    assert set(told(Node(), refused, leaderless())) == {(11, 6)}
