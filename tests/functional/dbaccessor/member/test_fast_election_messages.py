"""How a real node reacts to raft messages that are sent on behalf of another member."""

from __future__ import annotations

import asyncio
import socket
import struct
import time

from clusters.dqlite_nodes import Processes, until
from dbaccessor import timing
from dbaccessor.dqlite.protocol.connection import Role
from dbaccessor.dqlite.raft import disk_log, requests
from samples import raft_messages

LATENCY_MS = 20
MAX_ELECTION_SECONDS = timing.for_latency(LATENCY_MS).election_seconds


def say(nodes: Processes, to: int, speaker: int, message: bytes) -> None:
    with socket.create_connection(("127.0.0.1", nodes.ports[to])) as stream:
        stream.sendall(requests.introduction(nodes.ids[speaker], nodes.name(speaker)) + message)


def term(nodes: Processes, index: int) -> int:
    found = disk_log.stored_term(nodes.directory(index))
    assert found is not None
    return found


async def lose_all_but_one(nodes: Processes) -> tuple[int, int, int]:
    """Kill the leader and one follower. Return both, and the survivor, which still follows that leader."""
    nodes.latency_ms = LATENCY_MS
    await nodes.grow()

    async def all_know_their_votes() -> bool:
        for index in range(3):
            async with nodes.connect(index) as connection:
                if [m.role for m in await connection.cluster()] != [Role.VOTER] * 3:
                    return False
        return True

    await until(all_know_their_votes, "three voters")
    late = await nodes.wait_for_leader()
    left, other = (index for index in range(3) if index != late)
    nodes.kill(other)
    nodes.kill(late)
    return late, other, left


def test_lead_now_starts_elections_until_a_losing_vote_request(three: Processes):
    async def play() -> None:
        late, other, left = await lose_all_but_one(three)
        first, last = term(three, left), disk_log.last_entry_on_disk(three.directory(left))

        say(three, left, late, requests.lead_now(first, last))

        async def asks_on() -> bool:
            return term(three, left) > first + 3

        await until(asks_on, "one election after the other")
        say(three, left, other, requests.losing_vote_request(three.ids[other], first + 100))

        async def has_given_up() -> bool:
            return term(three, left) == first + 100

        await until(has_given_up, "the term of the vain request")
        end = time.monotonic() + 2 * MAX_ELECTION_SECONDS
        while time.monotonic() < end:
            assert term(three, left) == first + 100
            await asyncio.sleep(0.01)

    asyncio.run(play())


def test_lead_now_with_wrong_leader_or_log_is_ignored(three: Processes):
    async def play() -> None:
        late, other, left = await lose_all_but_one(three)
        first, last = term(three, left), disk_log.last_entry_on_disk(three.directory(left))

        say(three, left, other, requests.lead_now(first, last))
        say(three, left, late, requests.lead_now(first, disk_log.LastEntry(last.term, last.index + 1)))
        say(three, left, late, requests.connection_probe(three.ids[late]))

        end = time.monotonic() + 2 * MAX_ELECTION_SECONDS
        while time.monotonic() < end:
            assert term(three, left) == first
            await asyncio.sleep(0.01)

    asyncio.run(play())


def test_node_with_lost_vote_file_does_not_vote_twice(three: Processes):
    def newest(index: int) -> tuple[int, int, int, str]:
        """Return the version, the term, the vote and the name of the newer file. A file is empty when it is created."""
        contents = {file.name: file.read_bytes() for file in three.directory(index).glob("metadata[12]")}
        return max((*struct.unpack("<4Q", content)[1:], name) for name, content in contents.items() if content)

    async def asked_for_a_vote(left: int, candidate: int, term: int) -> int:
        """Return the vote of the node in this term. The node writes it a moment after the term."""
        say(
            three,
            left,
            candidate,
            raft_messages.message(3, raft_messages.words(term, three.ids[candidate], 10**6, term - 1, 1)),
        )

        async def has_voted() -> bool:
            _, stored_term, vote, _ = newest(left)
            return stored_term == term and vote != 0

        await until(has_voted, "a vote in the term of the request")
        return newest(left)[2]

    async def play() -> None:
        late, other, left = await lose_all_but_one(three)
        assert await asked_for_a_vote(left, other, 100) == three.ids[other]
        three.kill(left)
        (three.directory(left) / newest(left)[3]).unlink()
        three.start(left)

        assert await asked_for_a_vote(left, late, 100) not in (0, three.ids[late])
        assert await asked_for_a_vote(left, late, 101) == three.ids[late], "the node must vote in the next term"

    asyncio.run(play())
