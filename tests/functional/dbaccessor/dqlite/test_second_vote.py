"""A real node that hands over leadership is asked for its vote by two candidates in one term."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import signal
import socket
import struct

from clusters.dqlite_nodes import DEADLINE_SECONDS, Processes, until
from dbaccessor import errors
from dbaccessor.dqlite.raft import requests
from samples import raft_messages

# A handover stays open for 15 latencies.
LATENCY_MS = 200
ALIAS_BIT = 1 << 63


def say(nodes: Processes, to: int, speaker: int, message: bytes) -> None:
    """Return when the node has handled the message: it closes the connection only then."""
    said = requests.introduction(nodes.ids[speaker], nodes.name(speaker)) + message
    with socket.create_connection(("127.0.0.1", nodes.ports[to]), DEADLINE_SECONDS) as stream:
        stream.sendall(said)
        stream.shutdown(socket.SHUT_WR)
        assert stream.recv(1) == b""


def votes(nodes: Processes, voter: int, candidates: tuple[int, ...], term: int, alias: int) -> set[int]:
    """Let the candidates ask one after another, as in an ordinary election. Return the ids that got the vote."""
    say(nodes, voter, candidates[0], raft_messages.append_entries_result(term))
    found = set()
    for candidate in candidates:
        request = raft_messages.message(3, raft_messages.words(term, nodes.ids[candidate] | alias, 10**6, term - 1, 0))
        say(nodes, voter, candidate, request)
        files = nodes.directory(voter).glob("metadata[12]")
        _, _, stored_term, vote = max(struct.unpack("<4Q", file.read_bytes()) for file in files)
        assert stored_term == term and vote
        found.add(vote & ~ALIAS_BIT)
    return found


async def hand_over(nodes: Processes, leader: int, target: int) -> None:
    with contextlib.suppress(errors.DbAccessorError):
        async with nodes.connect(leader, DEADLINE_SECONDS) as connection:
            await connection.transfer(nodes.ids[target])


def test_node_votes_only_once_during_a_handover(three: Processes):
    async def play() -> None:
        three.latency_ms = LATENCY_MS
        await three.grow()
        await three.wait_for_roles(3, 0)
        leader = await three.wait_for_leader()
        others = [index for index in range(3) if index != leader]
        for index in others:
            three.kill(index)

        async def has_begun() -> bool:
            return await three.leader() is None

        handing_over = asyncio.create_task(hand_over(three, leader, others[0]))
        await until(has_begun, "the handover")
        terms, orders = itertools.count(100), list(itertools.permutations(others))
        with_aliases = [votes(three, leader, order, next(terms), alias=ALIAS_BIT) for order in orders]
        without = [votes(three, leader, order, next(terms), alias=0) for order in orders]
        three.signal(leader, signal.SIGKILL)
        await handing_over

        assert with_aliases == [{three.ids[first]} for first, _ in orders]
        assert without == with_aliases

    asyncio.run(play())
