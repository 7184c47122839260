"""A member may give up its data only after a leader has committed without it."""

from __future__ import annotations

import asyncio

import pytest

from clusters.dqlite_nodes import DEADLINE_SECONDS, Processes
from dbaccessor import errors
from dbaccessor.member import commit_barrier

# A leader without a quorum says for at least 15 latencies that it leads.
LATENCY_MS = 200


def test_leader_proof_needs_a_leader_with_a_quorum(three: Processes):
    async def play() -> None:
        three.latency_ms = LATENCY_MS
        await three.grow()
        await three.wait_for_roles(3, 0)
        leader = await three.wait_for_leader()
        asking, other = (index for index in range(3) if index != leader)
        three.kill(asking)
        await commit_barrier.require(three, three.name(leader), DEADLINE_SECONDS)

        with pytest.raises(errors.NotReady, match="is keeping its data"):
            await commit_barrier.require(three, three.name(other), 0.1)
        three.kill(other)
        assert await three.leader() == leader
        with pytest.raises(errors.NotReady, match="is keeping its data"):
            await commit_barrier.require(three, three.name(leader), 0.3)

    asyncio.run(play())
