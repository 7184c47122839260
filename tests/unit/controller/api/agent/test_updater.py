"""The agent's updater: which published addresses reach agent.conf, and when the old ones are removed."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import random
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from controller.api import messages
from controller.api.agent import agent_conf, updater
from controller.api.agent.agent_conf import AgentConf, BadAgentConf
from controller.api.agent.caller import Caller, Timeouts
from controller.api.agent.conf_file import AgentConfFile
from controller.api.agent.updater import Updater
from controller.api.dial import DialError, Pace
from controller.api.interfaces import Interface
from controller.api.scopes import HostPort
from fakes import jumping_loop
from fakes.fake_controllers import World, host

PACE = Pace(interval=0.02, attempt=0.2, total=5)
PATIENCE = Timeouts(first_pause=0.01, longest_pause=0.05, refused_pause=0.2)
TEXT = """\
# format 2.0
tag: machine-0
cacert: the authority
apiaddresses:
- 10.0.0.1:17070
- 10.0.1.1:17070
- 10.0.2.1:17070
apipassword: first
future: x
"""


def bridge(name: str, *addresses: str) -> Interface:
    return Interface(name, tuple(map(ipaddress.ip_interface, addresses)))


class Story:
    def __init__(self, root: Path) -> None:
        self.path = root / "agent.conf"
        self.path.write_text(TEXT)
        self.file = AgentConfFile(self.path)
        self.world = World(3)
        rng = random.Random(5)
        self.interfaces: list[Interface] = []
        self.caller = Caller(self.file, self.world.connect, pace=PACE, patience=PATIENCE, rng=rng)
        self.updater = Updater(
            self.file,
            self.caller,
            self.world.connect,
            own=lambda: self.interfaces,
            pace=PACE,
            rng=rng,
        )

    @property
    def conf(self) -> AgentConf:
        return self.file.read()

    @property
    def listed(self) -> set[HostPort]:
        return set(self.conf.apiaddresses)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        tasks = [asyncio.create_task(worker.run()) for worker in (self.caller, self.updater)]
        try:
            yield
            assert not any(task.done() for task in tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        assert self.world.connected() == {}, "nothing is left open"

    async def until(self, fact: Callable[[], object], what: str) -> None:
        deadline = asyncio.get_running_loop().time() + 10
        while not fact():
            assert asyncio.get_running_loop().time() < deadline, f"{what}; {self.updater.report()}; {self.listed}"
            await asyncio.sleep(0.005)

    async def settled(self) -> None:
        """Wait until the updater has accepted or refused the published list."""
        wanted = [[str(a) for a in group] for group in self.world.published if group]
        await self.until(lambda: self.updater.report()["servers"] == wanted, "the list is known")
        await self.until(lambda: self.world.connected(), "there is a connection")


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(updater, "_RETRY_SECONDS", 0.05)
    monkeypatch.setattr(updater, "_AUTHORITIES_SECONDS", 0.1)


def play(root: Path, script: Callable[[Story], Awaitable[None]]) -> Story:
    async def run() -> Story:
        story = Story(root)
        async with story.running():
            await script(story)
        return story

    return asyncio.run(run())


def test_the_same_list_at_the_start_writes_nothing(tmp_path: Path):
    story = play(tmp_path, lambda story: story.settled())

    assert story.path.read_text() == TEXT
    assert story.updater.report()["writes"] == 0


def test_published_list_is_written_and_other_keys_stay(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        story.world.publish([host(0)], [host(1), host(1, 2)], [host(2)], [host(3)])
        await story.until(lambda: len(story.listed) == 5, "the new list")
        await story.until(lambda: story.updater.report()["writes"] == 1, "the write is counted")

    story = play(tmp_path, script)

    assert story.conf.controllers == ((host(0),), (host(1), host(1, 2)), (host(2),), (host(3),))
    assert "future: x\n" in story.path.read_text()
    assert story.updater.report()["writes"] == 1


def test_reordered_list_writes_nothing(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        story.world.publish([host(2)], [host(0)], [host(1)])
        await story.settled()

    assert play(tmp_path, script).path.read_text() == TEXT


@pytest.mark.parametrize(
    "published",
    [[], [[]], [[HostPort("127.0.0.1", 17070)], [HostPort("fe80::1", 17070)]], [[HostPort("10.7.7.1", 17070)]]],
)
def test_a_list_without_any_address_for_this_machine_changes_nothing(tmp_path: Path, published: list[list[HostPort]]):
    async def script(story: Story) -> None:
        story.interfaces = [bridge("lxdbr0", "10.7.7.1/24")]
        await story.settled()
        story.world.publish(*published)
        await story.until(
            lambda: "has no address that this machine can dial" in story.updater.report()["problem"],
            "the problem is reported",
        )
        story.world.publish([host(0)], [host(1)], [host(2)])
        await story.until(lambda: not story.updater.report()["problem"], "the next list is taken")

    assert play(tmp_path, script).path.read_text() == TEXT


def test_old_addresses_are_removed_only_after_a_new_one_responds(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        old = {host(0), host(1), host(2)}
        story.world.publish([host(8)], [host(9)])
        await story.until(lambda: story.listed == old | {host(8), host(9)}, "the new ones come beside the old ones")
        await story.until(
            lambda: "no controller can be reached" in story.updater.report()["problem"], "the problem is reported"
        )
        await story.until(lambda: story.world.dialled.count(host(8)) > 3, "it is tried again")
        assert (story.listed, story.updater.report()["writes"]) == (old | {host(8), host(9)}, 1)
        # One who answers with a wrong certificate is no proof.
        story.world.controllers[2].foreign = True
        story.world.at[host(9)] = story.world.controllers[2]
        await story.until(
            lambda: "no controller can be trusted" in story.updater.report()["problem"], "the problem is reported"
        )
        assert story.listed == old | {host(8), host(9)}
        story.world.controllers[2].foreign = False
        await story.until(lambda: story.listed == {host(8), host(9)}, "the old ones go")
        await story.until(lambda: story.caller.report().get("address") == str(host(9)), "and the connection follows")
        await story.until(lambda: story.updater.report()["problem"] == "", "the problem is cleared")

    play(tmp_path, script)


def test_newer_list_is_applied_while_new_addresses_are_unreachable(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        story.world.publish([host(9)])
        await story.until(lambda: host(9) in story.listed, "beside the old ones")
        story.world.publish([host(0)], [host(1)], [host(2)])
        await story.until(lambda: story.listed == {host(0), host(1), host(2)}, "back again")

    play(tmp_path, script)


def test_slow_failure_is_also_followed_by_a_pause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    began: list[float] = []

    async def fail_slowly(*_: object) -> str:
        began.append(asyncio.get_running_loop().time())
        await asyncio.sleep(1)
        raise BadAgentConf("another process holds the lock")

    class Quiet:
        """A connection on which no change is ever announced."""

        async def watch(self, *_: object) -> Callable[[], Awaitable[object]]:
            return asyncio.Event().wait

        async def call(self, *_):
            return messages.BytesResult(b"")

    async def follow() -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(5):
                await Story(tmp_path).updater._watch(Quiet())

    monkeypatch.setattr(updater, "_RETRY_SECONDS", 0.5)
    monkeypatch.setattr(Updater, "_update_addresses", fail_slowly)
    jumping_loop.run(follow())
    assert began == pytest.approx([began[0] + 1.5 * n for n in range(4)])


def test_list_with_the_connected_address_needs_no_new_dial(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        mine = (await story.caller.connected()).connection.address
        del story.world.dialled[:]
        story.world.publish([mine], [host(9)])
        await story.until(lambda: story.listed == {mine, host(9)}, "the new list")
        await story.until(lambda: story.updater.report()["writes"] == 1, "the write is counted")
        assert story.world.dialled == []

    play(tmp_path, script)


def test_agent_leaves_a_removed_controller_for_a_listed_one(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        mine = (await story.caller.connected()).connection.address
        others = [host(n) for n in range(3) if host(n) != mine]
        story.world.publish(*([other] for other in others))
        await story.until(lambda: story.listed == set(others), "the new list")
        await story.until(lambda: story.caller.report().get("address") in set(map(str, others)), "another controller")

    play(tmp_path, script)


def test_list_changed_while_disconnected_is_taken_after_reconnect(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        first = await story.caller.connected()
        for controller in story.world.controllers:
            controller.die()
        await first.connection.until_over()
        story.world.publish([host(0)], [host(1)], [host(2)], [host(3)])
        story.world.controllers[1].alive = True
        await story.until(lambda: host(3) in story.listed, "the new list")

    play(tmp_path, script)


def test_a_controller_without_a_quorum_is_asked_again_and_keeps_one_watcher(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        story.world.has_quorum = False
        story.world.publish([host(0)], [host(1)], [host(2)], [host(3)])
        await story.until(lambda: "no quorum" in story.updater.report()["problem"], "the problem is reported")
        await asyncio.sleep(0.2)
        story.world.has_quorum = True
        await story.until(lambda: host(3) in story.listed, "the new list")
        assert story.world.watchers == 1

    play(tmp_path, script)


def test_a_file_that_cannot_be_written_now_is_written_later(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        story.path.rename(story.path.with_suffix(".away"))
        story.world.publish([host(0)], [host(1)], [host(2)], [host(3)])
        await story.until(lambda: "does not exist" in story.updater.report()["problem"], "the problem is reported")
        story.path.with_suffix(".away").rename(story.path)
        await story.until(lambda: host(3) in story.listed, "the new list")
        await story.until(lambda: story.updater.report()["problem"] == "", "the problem is cleared")

    play(tmp_path, script)


def test_new_authorities_are_trusted_even_if_no_new_address_responds(tmp_path):
    async def script(story):
        await story.settled()
        story.world.publish([host(7)])
        await story.until(lambda: story.updater.report()["problem"], "the new address does not answer")

        story.world.authorities = "the next authority"
        story.world.certified_by = {"the authority", "the next authority"}

        await story.until(lambda: story.conf.cacert == "the next authority", "they are trusted")
        assert story.updater.report()["problem"]

    play(tmp_path, script)


def test_new_authorities_are_trusted_once_a_controller_presents_their_certificate(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        # They are said before the controllers have certificates of theirs.
        story.world.authorities = "the next authority"
        await story.until(
            lambda: "cannot trust the new CA certificates yet" in story.updater.report()["problem"],
            "the problem is reported",
        )
        assert "no controller can be trusted" in story.updater.report()["problem"]
        assert story.conf.cacert == "the authority"
        story.world.certified_by = {"the authority", "the next authority"}
        await story.until(lambda: story.conf.cacert == "the next authority", "they are trusted")
        await story.until(lambda: story.updater.report()["problem"] == "", "the problem is cleared")
        story.world.certified_by = {"the next authority"}
        (await story.caller.connected()).connection.controller.die()
        await story.until(lambda: story.world.connected(), "and the agent goes on under them")
        story.world.authorities = "  "
        await asyncio.sleep(0.3)
        assert story.conf.cacert == "the next authority", "empty authorities are ignored"

    play(tmp_path, script)


# What can be used of a list, as a pure function.


def servers(*groups: list[str]) -> messages.Servers:
    return tuple(tuple(HostPort(value, 17070) for value in group) for group in groups)


def chosen(told: messages.Servers, inside: list[str] | None = None, answered: str = "10.0.0.1") -> list[list[Any]]:
    networks = [ipaddress.ip_network(n) for n in inside or ()]
    return [[a.host for a in group] for group in updater.reachable_servers(told, networks, HostPort(answered, 17070))]


def test_usable_prefers_local_and_drops_loopback_and_link_local():
    told = servers(["8.8.8.8", "127.0.0.1", "fd00::1", "10.0.0.1", "fe80::1"], ["169.254.1.1"], ["8.8.4.4"])

    assert chosen(told) == [["10.0.0.1", "fd00::1", "8.8.8.8"], ["8.8.4.4"]]


def test_addresses_on_local_bridges_are_dropped():
    told = servers(["10.0.0.1", "10.0.3.1", "10.0.3.77", "fd42::1"], ["10.0.3.5"])

    assert chosen(told, ["10.0.3.0/24", "fd42::/64"]) == [["10.0.0.1"]]


def test_loopback_is_usable_only_if_the_controller_answered_there():
    told = servers(["127.0.0.10"], ["127.0.0.11", "10.0.0.1"])

    assert chosen(told, answered="127.0.0.10") == [["127.0.0.10"], ["127.0.0.11", "10.0.0.1"]]
    assert chosen(told, answered="10.0.0.1") == [["10.0.0.1"]]


def test_bridge_network_is_usable_if_the_controller_answered_there(tmp_path: Path):
    async def script(story: Story) -> None:
        story.interfaces = [bridge("lxdbr0", "10.0.0.254/16")]
        await story.settled()
        story.world.publish([host(0)], [host(1)], [host(2)], [host(3)])
        await story.until(lambda: host(3) in story.listed, "the new list")

    play(tmp_path, script)


async def publish_another_address(story: Story) -> None:
    story.world.at[host(2, 2)] = story.world.controllers[2]
    story.world.publish([host(0)], [host(1)], [host(2), host(2, 2)])
    await story.until(lambda: story.updater.report()["writes"] == 1, "the new address")


def test_an_outage_does_not_bring_back_the_addresses_of_the_last_login(tmp_path: Path, monkeypatch, caplog):
    async def script(story: Story) -> None:
        await story.settled()
        await publish_another_address(story)
        last_good = story.file.last_good

        def end_the_outage() -> AgentConf | None:
            """Restore the controllers. The agent falls back to its backup file when no address has responded."""
            for controller in story.world.controllers:
                controller.alive = True
            return last_good()

        monkeypatch.setattr(story.file, "last_good", end_the_outage)
        for controller in story.world.controllers:
            controller.die()
        await story.until(lambda: story.caller.report()["connections"] == 2, "the next login")
        assert host(2, 2) in story.listed

    play(tmp_path, script)

    assert "was outdated" not in caplog.text


@pytest.mark.parametrize("changes", ["addresses", "authorities"])
def test_backup_follows_the_controllers_but_not_a_reverted_file(tmp_path: Path, changes: str):
    async def script(story: Story) -> None:
        await story.settled()
        story.file.update(lambda conf: agent_conf.with_passwords(conf, "", "no longer valid"))
        if changes == "addresses":
            await publish_another_address(story)
        else:
            story.world.certified_by.add("the next one")
            story.world.authorities = "the next one"
            await story.until(lambda: "next" in story.conf.cacert, "the new authority")

    story = play(tmp_path, script)

    copy = story.file.last_good()
    assert (copy.apiaddresses, copy.cacert, copy.apipassword) == (story.conf.apiaddresses, story.conf.cacert, "first")


def test_unwritable_backup_does_not_block_updating_agent_conf(tmp_path: Path, caplog):
    async def script(story: Story) -> None:
        await story.settled()
        text = story.conf.text.replace("apiaddresses:", "apiaddresses: &all") + "also: *all\n"
        story.file.path.with_name("agent.conf.last-good").write_text(text)
        await publish_another_address(story)
        assert host(2, 2) in story.listed

    play(tmp_path, script)

    assert re.search(r"cannot update \S*agent\.conf\.last-good: ", caplog.text)


def test_backup_keeps_its_own_addresses_until_the_new_ones_respond(tmp_path: Path):
    async def script(story: Story) -> None:
        await story.settled()
        story.file.update(lambda conf: agent_conf.with_servers(conf, ((host(8),),)))
        with pytest.raises(DialError):
            await story.updater._switch_addresses(((host(9),),), host(0))
        assert set(story.file.last_good().apiaddresses) == {host(0), host(1), host(2), host(9)}

    play(tmp_path, script)
