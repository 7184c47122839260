"""An agent whose agent.conf was reverted logs in with its last good copy, or reports the remedy."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from controller.api.agent.caller import Caller, Timeouts
from controller.api.agent.conf_file import AgentConfFile
from controller.api.dial import Pace
from fakes.fake_controllers import TAG, World, host

FIRST = """\
# format 2.0
tag: machine-0
model: model-m
cacert: the authority
apiaddresses:
- 10.0.0.1:17070
oldpassword: first
"""


class Story:
    """One machine and its controllers. Each call to `started` simulates a start of agentd."""

    def __init__(self, root: Path) -> None:
        self.path = root / "agent.conf"
        self.path.write_text(FIRST)
        self.world = World(2)

    @contextlib.asynccontextmanager
    async def started(self, refused_pause: float = 0.05) -> AsyncIterator[Caller]:
        patience = Timeouts(0.01, 0.02, refused_pause)
        pace = Pace(interval=0.02, attempt=0.3, total=5)
        caller = Caller(
            AgentConfFile(self.path), self.world.connect, pace=pace, patience=patience, rng=random.Random(5)
        )
        task = asyncio.create_task(caller.run())
        try:
            yield caller
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def connects(self) -> None:
        async with self.started() as caller, asyncio.timeout(5):
            await caller.connected()

    async def problem(self, caller: Caller, words: str) -> str:
        async with asyncio.timeout(5):
            while words not in (said := str(caller.report().get("problem", ""))):
                await asyncio.sleep(0.005)
        return said


def test_reverted_agent_conf_is_replaced_by_the_last_good_copy(tmp_path: Path):
    async def play() -> None:
        story = Story(tmp_path)
        await story.connects()
        last_good = story.path.read_text()
        assert story.world.passwords[TAG] not in ("first", "")
        story.path.write_text(FIRST)
        await story.connects()
        assert story.path.read_text() == last_good, "with the agent's own password"
        assert (tmp_path / "agent.conf.last-good").stat().st_mode & 0o777 == 0o600

    asyncio.run(play())


def test_reverted_agent_conf_with_lost_controllers_is_replaced(tmp_path: Path):
    async def play() -> None:
        story = Story(tmp_path)
        await story.connects()
        story.path.write_text(FIRST.replace("10.0.0.1", "10.0.9.9"))
        await story.connects()
        assert AgentConfFile(story.path).read().apiaddresses == (host(0),)

    asyncio.run(play())


def test_the_copy_of_another_agent_is_never_used(tmp_path: Path):
    async def play() -> None:
        story = Story(tmp_path)
        await story.connects()
        story.path.write_text(FIRST.replace("machine-0", "machine-1"))
        async with story.started() as caller:
            await story.problem(caller, "rejected the password for machine-1")
        heard = story.world.controllers[0].heard
        assert {asked.credentials for asked in heard if asked.auth_tag == "machine-1"} == {"first"}

    asyncio.run(play())


def test_reverted_machine_reports_the_remedy_and_takes_a_new_file(tmp_path: Path):
    async def play() -> None:
        story = Story(tmp_path)
        story.world.passwords[TAG] = "its own, which is lost"
        async with story.started(refused_pause=60) as caller:
            said = await story.problem(caller, "rejected the password")
            assert "`hactl enrol-machine 0 --model m` on a controller" in said
            story.world.passwords[TAG] = "second"
            story.path.write_text(FIRST.replace("first", "second"))
            async with asyncio.timeout(5):
                await caller.connected()

    asyncio.run(play())


@pytest.mark.parametrize("damage", ["", "nonsense"])
def test_damaged_last_good_copy_is_rewritten(tmp_path: Path, damage: str):
    async def play() -> None:
        story = Story(tmp_path)
        await story.connects()
        (tmp_path / "agent.conf.last-good").write_text(damage)
        await story.connects()
        assert (tmp_path / "agent.conf.last-good").read_text() == story.path.read_text(), "it is written again"

    asyncio.run(play())
