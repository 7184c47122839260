"""The voters of a real cluster confirm a leader, independently of the leader's own answer."""

from __future__ import annotations

import asyncio

import pytest

from clusters.dqlite_nodes import Processes
from dbaccessor import errors
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from message_facts import with_facts


def test_voters_confirm_only_the_leader_that_they_follow(three: Processes):
    async def play() -> None:
        await three.grow()
        await three.wait_for_roles(3, 0)
        loop = asyncio.get_running_loop()
        old = await three.wait_for_leader()
        confirmer = AsyncLeaderCheck(three)

        async def ask(seconds: float = 10) -> None:
            connection = await three.to_member(three.name(old), deadline=loop.time() + 5)
            try:
                members = await connection.cluster()
                await confirmer.confirm(connection, members, deadline=loop.time() + seconds)
            finally:
                connection.close()

        await ask()
        others = [index for index in range(3) if index != old]
        three.freeze(others[0])
        try:
            await ask()  # One of the two is enough.
        finally:
            three.thaw(others[0])
        await three.wait_for_roles(3, 0)

        async with three.connect(old) as connection:
            await connection.transfer(three.ids[others[1]])
        new = await three.wait_for_leader(other_than=old)
        assert new == others[1]
        async with three.connect(others[0]) as follower:
            # Whoever has voted goes on naming its old leader until it hears from the new one.
            while (named := await follower.leader()) is None or named[1] != three.name(new):
                await asyncio.sleep(0.005)
        with pytest.raises(
            errors.NotReady, match=with_facts(f"member {old}", "not be confirmed", f"follows member {new}")
        ):
            await ask()
        confirmer.close()

    asyncio.run(play())
