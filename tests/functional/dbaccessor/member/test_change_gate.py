"""Real nodes change the membership only in a term in which they have committed an entry."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters import dqlite_nodes
from clusters.dqlite_nodes import DEADLINE_SECONDS, InProcess, until
from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.dqlite.protocol.connection import Connection, Role
from dbaccessor.dqlite.raft import protocol
from dbaccessor.member.leader import change_gate
from dbaccessor.member.leader.change_gate import ChangeGate
from message_facts import with_facts

# A leader that hears from no follower steps down after 15 latencies.
SLOW_LATENCY_MS = 300


class Relayed(InProcess):
    """While `loses_entries` is set, the network loses every AppendEntries. Votes still arrive."""

    loses_entries = False

    def dial(self, name: str) -> int:
        onward = socket.socket(fileno=super().dial(name))
        ours, theirs = socket.socketpair()
        threading.Thread(target=self._relay, args=(ours, onward), daemon=True).start()
        return theirs.detach()

    def _relay(self, source: socket.socket, sink: socket.socket) -> None:
        messages, is_lost = protocol.Messages(), False
        with source, sink, contextlib.suppress(OSError):
            while data := source.recv(65536):
                for piece, message in messages.feed(memoryview(data)):
                    if message is not None:
                        is_lost = self.loses_entries and message.kind == protocol.APPEND_ENTRIES
                    if not is_lost:
                        sink.sendall(piece)

    def gate(self, index: int, seconds: float = DEADLINE_SECONDS) -> ChangeGate:
        async def connect() -> Connection:
            return Connection(*await self.streams(index), deadline_seconds=seconds)

        return ChangeGate(connect)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Relayed]:
    with contextlib.closing(Relayed(tmp_path)) as cluster:
        cluster.ids[9] = 9  # A node that never runs.
        yield cluster


def test_new_leader_changes_nothing_before_it_has_committed_an_entry(nodes: Relayed):
    async def play() -> None:
        await nodes.grow(3, latency_ms=SLOW_LATENCY_MS)
        async with nodes.connect(0) as old, nodes.connect(1) as new:
            await old.open_database(CONTROLLER)
            await old.execute("CREATE TABLE t(a)")
            before = await old.cluster()
            await old.execute("INSERT INTO t VALUES (1)")  # This entry tells node 1 that no change is pending any more.
            nodes.loses_entries = True
            handing_over = asyncio.create_task(old.transfer(nodes.ids[1]))
            await nodes.wait_for_leader(other_than=0)
            gate = nodes.gate(1, seconds=0.1)

            for change in (
                gate.members,
                lambda: gate.add(9, "controller-9-9"),
                lambda: gate.assign(nodes.ids[2], Role.STANDBY),
                lambda: gate.remove(nodes.ids[2]),
            ):
                with pytest.raises(errors.NotReady, match=with_facts("not yet committed", "term")):
                    await change()
                assert await new.cluster() == before
                assert not gate.is_changing()

            await refuses_bare_changes(new)
            await asyncio.gather(handing_over, return_exceptions=True)

    async def refuses_bare_changes(new: Connection) -> None:
        for change in (
            lambda: dqlite_nodes.add(new, 9, "controller-9-9"),
            lambda: dqlite_nodes.assign(new, nodes.ids[2], Role.STANDBY),
            lambda: dqlite_nodes.remove(new, nodes.ids[2]),
        ):
            with pytest.raises(errors.NotReady, match="configuration change"):
                await change()
        assert [member.role for member in await new.cluster()] == [Role.VOTER] * 3
        nodes.loses_entries = False
        await nodes.gate(1).remove(nodes.ids[2])
        assert await has_two_members()

    async def has_two_members() -> bool:
        return len(await nodes.members()) == 2

    asyncio.run(play())


def test_changes_do_not_wait_for_an_open_write_transaction(nodes: Relayed):
    async def play() -> None:
        await nodes.grow(2, latency_ms=SLOW_LATENCY_MS)
        async with nodes.connect(0) as writer:
            await writer.open_database(CONTROLLER)
            await writer.execute("BEGIN IMMEDIATE")
            await writer.execute("CREATE TABLE t(a)")
            gate = nodes.gate(0)

            await gate.add(9, "controller-9-9")
            await gate.assign(9, Role.STANDBY)
            await gate.remove(nodes.ids[1])

            assert {m.dqlite_id: m.role for m in await gate.members()} == {nodes.ids[0]: Role.VOTER, 9: Role.STANDBY}
            await writer.execute("COMMIT")

    asyncio.run(play())


def test_waiting_promotion_outlasts_its_caller_but_not_its_term(nodes: Relayed, monkeypatch: pytest.MonkeyPatch):
    async def play() -> None:
        await nodes.grow(2, latency_ms=SLOW_LATENCY_MS)
        gate = nodes.gate(0)
        await gate.add(9, "controller-9-9")
        before = await gate.members()
        monkeypatch.setattr(change_gate, "_ANSWER_SECONDS", 0.1)

        with pytest.raises(errors.Indefinite):
            await gate.assign(9, Role.VOTER)
        assert gate.is_changing()
        with pytest.raises(errors.NotReady, match="an earlier membership change"):
            await gate.remove(9)

        async def has_ended() -> bool:
            return not gate.is_changing()

        async with nodes.connect(0) as leader:
            await leader.transfer(nodes.ids[1])
        await until(has_ended, "the end of the promotion")
        assert await until(nodes.gate(1).members, "the first commit") == before

    asyncio.run(play())
