"""A standalone member creates its database."""

import asyncio
import math

from clusters.embedded import on_one
from clusters.loopback import Cluster
from dbaccessor.client.aio import namespaces
from dbaccessor.standalone.program import creation


def test_a_creation_may_take_longer_than_the_search_for_a_leader(tmp_path, monkeypatch):
    inspect = namespaces._inspect

    async def inspect_slowly(tx):
        await asyncio.sleep(creation._LEADER_SECONDS + 0.1)  # The delay is the fault.
        return await inspect(tx)

    async def play(accessor):
        databases = accessor._running.databases
        monkeypatch.setattr(namespaces, "_inspect", inspect_slowly)

        await creation.attempt(databases.connector, databases, "slow", 1, math.inf)

        assert await databases.database("slow").scalar("SELECT count(*) FROM schema_patch") == 0

    with Cluster(tmp_path, block=122) as cluster:
        on_one(cluster, play)
