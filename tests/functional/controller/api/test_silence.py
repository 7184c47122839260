"""A controller loses its address, so neither a close nor an error arrives: the kernel detects the dead connection."""

from __future__ import annotations

from pathlib import Path

from system import private_network

# Pings come far too late here, so that they cannot be what notices.
STORY = """
import asyncio, contextlib, sys, time
from pathlib import Path
from clusters.apiserver import Served
from controller.api.connection import ConnectionEnded
from system.private_network import address

async def play(folder):
    address("add", "10.99.0.2")
    served = Served(Path(folder), host="10.99.0.2")
    await served.start()
    asking, idle = [await served.connect(ping_seconds=300) for _ in range(2)]
    address("del", "10.99.0.2")
    began = time.monotonic()

    async def ask():
        with contextlib.suppress(ConnectionEnded):
            await asking.call("Admin", 3, "Login", deadline_seconds=60)

    async def until_over(connection):
        await asyncio.wait_for(connection.until_over(), 60)
        return time.monotonic() - began

    _, *over = await asyncio.gather(ask(), until_over(asking), until_over(idle))
    print("over after {:.1f} s with a question, after {:.1f} s without".format(*over))

asyncio.run(play(sys.argv[1]))
"""


def test_a_controller_that_is_cut_off_is_noticed_long_before_a_ping(tmp_path: Path):
    told = private_network.run_isolated(STORY, tmp_path)

    assert told.startswith("over after"), told
    print(told)
