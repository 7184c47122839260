"""The agent's caller: dial order, login, and reconnection after a lost connection."""

from __future__ import annotations

import asyncio
import contextlib
import random
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from controller.api import messages
from controller.api.agent import agent_conf, caller
from controller.api.agent.agent_conf import AgentConf
from controller.api.agent.caller import Caller, Connected, Timeouts
from controller.api.agent.conf_file import AgentConfFile
from controller.api.dial import Pace
from controller.api.messages import RPCError
from dbaccessor.epoch import Epoch
from fakes.fake_controllers import TAG, World, host

PACE = Pace(interval=0.02, attempt=0.3, total=5)
PATIENCE = Timeouts(first_pause=0.01, longest_pause=0.05, refused_pause=0.2)
TEXT = """\
# format 2.0
tag: machine-0
nonce: once
cacert: the authority
apiaddresses:
- 10.0.0.1:17070
- 10.0.1.1:17070
- 10.0.2.1:17070
apipassword: first
"""


class Story:
    def __init__(self, root: Path, text: str = TEXT, count: int = 3) -> None:
        self.path = root / "agent.conf"
        self.path.write_text(text)
        self.file = AgentConfFile(self.path)
        self.world = World(count)
        self.caller = Caller(self.file, self.world.connect, pace=PACE, patience=PATIENCE, rng=random.Random(5))

    @property
    def conf(self) -> AgentConf:
        return self.file.read()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        task = asyncio.create_task(self.caller.run())
        try:
            yield
            assert not task.done(), "a caller never ends by itself"
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
        assert self.world.connected() == {}, "nothing is left open"

    async def next_after(self, left: Connected) -> Connected:
        while (now := await self.caller.connected()) is left:
            await asyncio.sleep(0)
        return now

    async def until(self, fact: Callable[[], object], what: str) -> None:
        deadline = asyncio.get_running_loop().time() + 10
        while not fact():
            assert asyncio.get_running_loop().time() < deadline, f"{what}; {self.caller.report()}"
            await asyncio.sleep(0.005)

    async def until_problem(self, words: str) -> None:
        await self.until(lambda: words in str(self.caller.report().get("problem", "")), words)


def play(root: Path, script: Callable[[Story], Awaitable[None]], text: str = TEXT) -> Story:
    async def run() -> Story:
        story = Story(root, text)
        await script(story)
        return story

    return asyncio.run(run())


def test_caller_logs_in_and_reports_its_controller(tmp_path: Path):
    async def script(story: Story) -> None:
        assert story.caller.report() == {
            "tag": "",
            "connections": 0,
            "connected": False,
            "problem": "not connected yet",
        }
        async with story.running():
            connected = await story.caller.connected()
            assert story.world.connected() == {connected.connection.controller.number: 1}
            (heard,) = connected.connection.controller.heard
            assert (heard.auth_tag, heard.credentials, heard.nonce, heard.epoch) == (TAG, "first", "once", None)
            report = story.caller.report()
            assert (report["tag"], report["connected"], report["connections"]) == (TAG, True, 1)
            assert report["address"] == str(connected.connection.address)
            assert story.world.cacerts == {"the authority"}

    assert play(tmp_path, script).path.read_text() == TEXT


def test_lost_controller_is_replaced_immediately_and_dialled_last(tmp_path: Path):
    async def script(story: Story) -> None:
        async with story.running():
            first = await story.caller.connected()
            del story.world.dialled[:]
            first.connection.controller.die()
            second = await story.next_after(first)
            assert second.connection.controller is not first.connection.controller
            assert story.world.dialled == [second.connection.address], "the lost controller is not dialled first"

    play(tmp_path, script)


def test_caller_retries_until_a_controller_is_back(tmp_path: Path):
    async def script(story: Story) -> None:
        for controller in story.world.controllers:
            controller.alive = False
        async with story.running():
            await story.until_problem("no controller can be reached")
            assert "connection refused" in story.caller.report()["problem"]
            await story.until(lambda: len(story.world.dialled) > 12, "it tries again")
            story.world.controllers[1].alive = True
            connected = await story.caller.connected()
            assert connected.connection.controller_id == "1"

    play(tmp_path, script)


def test_silent_controllers_are_skipped(tmp_path: Path):
    async def script(story: Story) -> None:
        story.world.controllers[0].silent = story.world.controllers[1].silent = True
        async with story.running():
            connected = await story.caller.connected()
            assert connected.connection.controller_id == "2"

    play(tmp_path, script)


def test_caller_waits_longer_for_busy_controllers(tmp_path: Path):
    async def script(story: Story) -> None:
        for controller in story.world.controllers:
            controller.busy_seconds = 3 * PACE.attempt
        async with story.running():
            await story.caller.connected()

    play(tmp_path, script)


def test_connection_reset_immediately_causes_the_longest_pause(tmp_path: Path):
    async def script(story: Story) -> None:
        dialled: list[float] = []

        async def turn_away(*_: object):
            dialled.append(asyncio.get_running_loop().time())
            raise ConnectionResetError

        story.caller = Caller(story.file, turn_away, pace=PACE, patience=Timeouts(first_pause=0.001, longest_pause=0.2))
        async with story.running():
            await story.until(lambda: len(dialled) > 3, "a second round")
        assert dialled[3] - dialled[2] >= 0.1

    play(tmp_path, script)


def test_untrusted_certificate_is_reported_and_gets_no_login(tmp_path: Path):
    async def script(story: Story) -> None:
        for controller in story.world.controllers:
            controller.foreign = True
        async with story.running():
            await story.until_problem("no controller can be trusted")
            assert all(controller.heard == [] for controller in story.world.controllers)

    play(tmp_path, script)


def test_initial_password_is_replaced_once(tmp_path: Path):
    async def script(story: Story) -> None:
        async with story.running():
            await story.caller.connected()
            assert story.conf.oldpassword == "first"
            assert story.conf.apipassword == story.world.passwords[TAG] != "first"
            assert len(story.conf.apipassword) >= 22, "128 bits and more"
        first = story.conf.apipassword
        async with story.running():
            await story.caller.connected()
            assert story.conf.apipassword == first, "the agent's own password is kept"

    play(tmp_path, script, TEXT.replace("apipassword: first", "apipassword: ''\noldpassword: first"))


@pytest.mark.parametrize("where", ["before the controller took it", "after, and the answer was lost"])
def test_interrupted_password_change_recovers_the_working_password(tmp_path: Path, where: str):
    async def script(story: Story) -> None:
        story.world.passwords[TAG] = "new" if where.startswith("after") else "first"
        async with story.running():
            await story.caller.connected()
            assert story.conf.apipassword == story.world.passwords[TAG] != "first"
            if where.startswith("after"):
                assert story.conf.apipassword == "new"

    play(tmp_path, script, TEXT.replace("apipassword: first", "apipassword: new\noldpassword: first"))


def test_lost_reply_to_a_password_change_leaves_a_working_password(tmp_path: Path):
    async def script(story: Story) -> None:
        story.world.forgets_passwords = True
        async with story.running():
            await story.until(lambda: story.world.passwords[TAG] != "first", "the password was set")
            story.world.forgets_passwords = False
            await story.caller.connected()
            assert story.conf.apipassword == story.world.passwords[TAG]

    play(tmp_path, script, TEXT.replace("apipassword: first", "oldpassword: first"))


def test_delayed_password_change_does_not_lock_the_agent_out(tmp_path: Path):
    async def script(story: Story) -> None:
        story.world.parks_passwords = True
        async with story.running():
            await story.until(lambda: story.world.parked, "a controller is cut off while it sets the password")
            story.world.parks_passwords = False
            await story.caller.connected()
            assert story.world.passwords[TAG] == story.conf.apipassword != "first"
            story.world.carry_out_parked()
            assert story.world.passwords[TAG] in (story.conf.apipassword, story.conf.oldpassword)
            for controller in story.world.controllers:
                for connection in list(controller.connections):
                    connection.end("the connection broke")
            await story.until(lambda: story.caller.report()["connections"] == 2, "it logs in again")

    play(tmp_path, script, TEXT.replace("apipassword: first", "oldpassword: first"))


def test_refused_new_password_is_reported_and_the_old_one_kept(tmp_path: Path):
    async def script(story: Story) -> None:
        story.world.password_error = "no room"
        async with story.running():
            await story.until_problem("rejected the agent's new password: no room")
            assert story.conf.oldpassword == "first" == story.world.passwords[TAG]

    play(tmp_path, script, TEXT.replace("apipassword: first", "oldpassword: first"))


def test_caller_that_is_cancelled_during_the_backup_of_its_file_closes_the_connection(tmp_path: Path):
    began = threading.Event()
    may_end = threading.Event()

    def keep() -> None:
        began.set()
        may_end.wait(10)

    async def script(story: Story) -> None:
        story.file.save_last_good = keep
        async with story.running():
            await story.until(began.is_set, "the backup begins")
            assert story.world.connected()
        may_end.set()

    assert play(tmp_path, script).world.connected() == {}


def test_rejected_password_reports_the_remedy_and_slows_retries(tmp_path: Path):
    async def script(story: Story) -> None:
        story.world.passwords[TAG] = "another"
        async with story.running():
            await story.until_problem(
                "rejected the password for machine-0: run `hactl enrol-machine 0` on a controller"
            )
            logins = sum(len(c.heard) for c in story.world.controllers)
            await asyncio.sleep(0.05)
            assert sum(len(c.heard) for c in story.world.controllers) == logins, "the pause is at least half of 0.2 s"
            story.world.passwords[TAG] = "first"
            await story.caller.connected()

    play(tmp_path, script)


@pytest.mark.parametrize("code", [messages.TRY_AGAIN, messages.REDIRECT, ""])
def test_controller_with_a_login_error_is_skipped(tmp_path: Path, code: str):
    async def script(story: Story) -> None:
        for controller in story.world.controllers[:2]:
            controller.login_error = RPCError("not now", code)
        async with story.running():
            connected = await story.caller.connected()
            assert connected.connection.controller_id == "2"

    play(tmp_path, script)


def test_caller_keeps_the_newest_epoch_and_refuses_older_ones(tmp_path: Path):
    old, new = Epoch(1, "a"), Epoch(2, "b")

    async def script(story: Story) -> None:
        one, two, three = story.world.controllers
        one.epoch = two.epoch = three.epoch = old
        async with story.running():
            first = await story.caller.connected()
            assert story.conf.epoch == old
            # Two controllers go on with a new epoch. The third was left behind and does not know it.
            for controller in story.world.controllers:
                controller.epoch = new if controller is not first.connection.controller else old
            first.connection.end("the connection broke")
            second = await story.next_after(first)
            assert second.connection.controller is not first.connection.controller
            assert story.conf.epoch == new
            for controller in story.world.controllers:
                if controller is not first.connection.controller:
                    controller.die()
            await story.until_problem("go to another controller")
            assert first.connection.controller.heard[-1].epoch == new, "the login carried the newer epoch"
            # One that does not compare by itself is refused here.
            first.connection.controller.epoch = None
            await story.until_problem("it is outdated: it has epoch 0, but epoch 2 has already been seen")
            first.connection.controller.epoch = Epoch(2, "rival")
            await story.until_problem("belongs to a rival cluster with epoch 2")
            assert story.conf.epoch == new

    play(tmp_path, script)


def test_caller_that_is_cancelled_while_it_leaves_an_address_closes_the_connection(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(caller, "_POLL_SECONDS", 0.01)

    async def script(story: Story) -> None:
        async with story.running(), asyncio.timeout(10):
            await story.caller.connected()
            story.file.update(lambda c: agent_conf.with_servers(c, [(host(7),)]))
            while story.caller.report()["connected"]:
                await asyncio.sleep(0)
            assert story.world.connected()

    assert play(tmp_path, script).world.connected() == {}


def test_caller_reconnects_only_if_its_address_leaves_the_list(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(caller, "_POLL_SECONDS", 0.01)

    async def script(story: Story) -> None:
        async with story.running():
            first = await story.caller.connected()
            mine = first.connection.address
            story.file.update(lambda c: agent_conf.with_servers(c, [(mine,), (host(7),)]))
            await asyncio.sleep(0.05)
            assert await story.caller.connected() is first
            others = [(host(n),) for n in range(3) if host(n) != mine]
            story.file.update(lambda c: agent_conf.with_servers(c, others))
            second = await story.next_after(first)
            assert second.connection.address != mine

    play(tmp_path, script)


def test_new_address_list_ends_the_retry_pause(tmp_path: Path):
    async def script(story: Story) -> None:
        story.caller = Caller(
            story.file,
            story.world.connect,
            pace=PACE,
            patience=Timeouts(first_pause=60, longest_pause=60, refused_pause=60),
        )
        for n in range(3):
            del story.world.at[host(n)]
        story.world.at[host(9)] = story.world.controllers[0]
        async with story.running():
            await story.until_problem("no controller can be reached")
            story.file.update(lambda c: agent_conf.with_servers(c, [(host(9),)]))
            connected = await story.caller.connected()
            assert connected.connection.address == host(9)

    play(tmp_path, script)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (TEXT.replace("# format 2.0", "# format 3.0"), "format 3.0 is newer"),
        (TEXT.replace("apipassword: first", ""), "the password is missing"),
        ("# format 2.0\ntag: machine-0\napipassword: x\n", "apiaddresses is empty"),
        ("torn", "first line"),
    ],
)
def test_unusable_agent_conf_is_reported_and_read_again(tmp_path: Path, text: str, words: str):
    async def script(story: Story) -> None:
        async with story.running():
            await story.until_problem(words)
            assert str(story.path) in story.caller.report()["problem"]
            story.path.write_text(TEXT)
            await story.caller.connected()

    play(tmp_path, script, text)


def test_a_hundred_agents_spread_over_the_controllers(tmp_path: Path):
    async def run() -> None:
        world = World(3)
        world.passwords = {f"machine-{n}": "first" for n in range(100)}
        rng = random.Random(11)
        async with asyncio.TaskGroup() as group:
            tasks = []
            for n in range(100):
                path = tmp_path / f"agent-{n}.conf"
                path.write_text(TEXT.replace("machine-0", f"machine-{n}"))
                agent = Caller(AgentConfFile(path), world.connect, pace=PACE, patience=PATIENCE, rng=rng)
                tasks.append(group.create_task(agent.run()))
            async with asyncio.timeout(20):
                while sum(world.connected().values()) < 100:
                    await asyncio.sleep(0.01)
            counts = world.connected()
            for task in tasks:
                task.cancel()
        # 33 each is expected; less than 18 has a chance of one in two thousand.
        assert min(counts.values()) >= 18, counts
        assert len(counts) == 3

    asyncio.run(run())


def test_agent_moves_to_the_suggested_controller_even_if_that_has_failed_recently(tmp_path: Path):
    async def script(story: Story) -> None:
        async with story.running():
            connected = await story.caller.connected()
            for n in (0, 1, 0, 2, 1, 0):
                connected.connection.end(f"it closed the connection: {messages.MOVE_TO}{host(n)}")
                connected = await story.next_after(connected)
                assert connected.connection.address == host(n)

    play(tmp_path, script)


def test_a_suggested_address_that_agent_conf_lacks_is_not_dialled(tmp_path: Path):
    async def script(story: Story) -> None:
        async with story.running():
            connected = await story.caller.connected()
            connected.connection.end(f"it closed the connection: {messages.MOVE_TO}{host(9)}")
            await story.next_after(connected)
            assert host(9) not in story.world.dialled

    play(tmp_path, script)
