"""A new machine's agent gets a valid agent.conf, with the same secret from every holder of the lease."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from controller.api import passwords
from controller.api.agent import agent_conf
from controller.api.scopes import HostPort
from controller.domain.machines import agent_secrets, enrolment, tables
from controller.domain.machines.compute_provisioner import ComputeProvisioner
from controller.domain.machines.enrolment import Draft
from controller.domain.machines.lifecycle import Machine
from controller.domain.providers.interface import Spec
from dbaccessor import errors
from dbaccessor.epoch import Epoch
from fakes import jumping_loop
from fakes.fake_provider import FakeCloud, FakeProvider
from fakes.fenced_sqlite import FencedStore, Store

UUID = "00000000-0000-4000-8000-000000000000"
CACERT = "-----BEGIN CERTIFICATE-----\nx\n-----END CERTIFICATE-----\n"
DRAFT = Draft(
    "m-uuid",
    "c-uuid",
    CACERT,
    (
        (HostPort("10.0.0.1", 17070), HostPort("fd00::1", 17070)),
        (HostPort("10.0.0.2", 1),),
    ),
    Epoch(2, "tag"),
)
PATH = "/var/lib/ha-agent/agent.conf"


class Killed(Exception):
    """Simulates the process being killed at this point."""


class World:
    def __init__(self) -> None:
        self.store = Store(
            "0001-model.sql", "0002-machine.sql", "0003-agents.sql", "0004-enrolment.sql", "0005-machine-provider.sql"
        )
        self.cloud = FakeCloud()
        self.drafts = 0
        self.trouble: errors.DbAccessorError | None = None

    async def draft(self) -> Draft | None:
        self.drafts += 1
        if self.trouble is not None:
            raise self.trouble
        return DRAFT

    def holder(self, token: int, step=None) -> ComputeProvisioner:
        async def find():
            return FakeProvider(self.cloud, step=step)

        database = FencedStore(self.store, token, step)
        spec = lambda m: Spec(f"machine-{m.number}")  # noqa: E731
        return ComputeProvisioner(database, lambda: None, find, spec, self.draft, asyncio.Event())

    async def apart(self, body):
        return await FencedStore(self.store, self.store.fence).run(body)

    async def work(self, provisioner: ComputeProvisioner, *states: str, seconds: float = 60) -> None:
        """Run the provisioner until the machines are in these states, or until it ends."""
        task = asyncio.create_task(provisioner.run())
        try:
            async with asyncio.timeout(seconds):
                while not task.done() and self.states() != list(states):
                    await asyncio.sleep(0.05)
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError, Killed):
                await task

    def states(self) -> list[str]:
        return [row[0] for row in self.store.rows("SELECT state FROM machine ORDER BY number")]

    def secrets(self) -> list[str]:
        return [row[0] for row in self.store.rows("SELECT secret FROM machine_enrolment")]

    def kept(self) -> dict[str, str]:
        return dict(self.store.rows("SELECT tag, secret_hash FROM agent_secret"))

    def handed_out(self) -> agent_conf.AgentConf:
        (text,) = [f.text for f in self.cloud.specs[UUID].files if f.path == PATH]
        return agent_conf.parse(text)


def test_machine_gets_an_agent_conf_and_only_the_hash_stays():
    async def story() -> None:
        world = World()
        await world.apart(lambda tx: tables.add(tx, [UUID]))
        await world.work(world.holder(1), "started")
        conf = world.handed_out()
        assert (conf.tag, conf.model, conf.controller) == ("machine-0", "model-m-uuid", "controller-c-uuid")
        assert (conf.cacert, conf.epoch) == (CACERT, Epoch(2, "tag"))
        assert [[str(a) for a in group] for group in conf.controllers] == [
            ["10.0.0.1:17070", "[fd00::1]:17070"],
            ["10.0.0.2:1"],
        ]
        assert conf.apipassword == ""
        assert passwords.secret_matches(conf.oldpassword, world.kept()["machine-0"])
        assert world.secrets() == []

        await world.apart(lambda tx: tables.remove(tx, [0]))
        await world.work(world.holder(1), "stopped")
        assert world.kept() == {}, "the agent's secret is deleted"

    jumping_loop.run(story())


def test_agent_secret_stays_valid_after_a_kill_at_any_step():
    async def until_killed(at: int) -> bool:
        """Return whether the first holder got further than that many steps."""
        world = World()
        await world.apart(lambda tx: tables.add(tx, [UUID]))
        steps = 0

        async def step(_: str) -> None:
            nonlocal steps
            steps += 1
            if steps > at:
                raise Killed

        await world.work(world.holder(1, step), "started")
        through = world.states() == ["started"]
        await world.work(world.holder(2), "started")
        conf = world.handed_out()
        assert world.states() == ["started"]
        assert world.cloud.made == [UUID], "both holders together start one instance"
        assert passwords.secret_matches(conf.oldpassword, world.kept()["machine-0"]), f"killed after {at} steps"
        assert world.secrets() == []
        return through

    async def story() -> None:
        at = 0
        while not await until_killed(at):
            at += 1
            assert at < 50
        assert at >= 4, "the kills hit several steps"

    jumping_loop.run(story())


def test_a_secret_that_the_agent_has_replaced_is_left_alone():
    async def story() -> None:
        world = World()
        await world.apart(lambda tx: tables.add(tx, [UUID]))
        first = await world.apart(lambda tx: enrolment.secret_of(tx, Machine(UUID, 0)))
        await world.apart(lambda tx: agent_secrets.set_secret(tx, "machine-0", "its own"))
        assert world.secrets() == [first]
        await world.apart(lambda tx: tables.agent_logged_in(tx, "machine-0", "10.0.0.9"))
        assert world.secrets() == [""], "the plain secret is erased before the provider answers"

        await world.work(world.holder(1), "started")
        assert world.kept() == {"machine-0": "its own"}
        assert world.secrets() == []

    jumping_loop.run(story())


def test_replace_secret_invalidates_the_old_secret_of_a_started_machine():
    async def story() -> None:
        world = World()
        await world.apart(lambda tx: tables.add(tx, [UUID]))
        with pytest.raises(errors.Refused, match="wait until `hactl machines` shows `started`"):
            await world.apart(lambda tx: enrolment.replace_secret(tx, 0, "new"))
        await world.work(world.holder(1), "started")
        await world.apart(lambda tx: tx.execute("UPDATE agent_secret SET secret_hash = 'its own'"))

        assert (await world.apart(lambda tx: enrolment.replace_secret(tx, 0, "new"))).number == 0
        assert world.kept() == {"machine-0": "new"}, "one secret, and neither the first nor the agent's own"

        await world.apart(lambda tx: tables.remove(tx, [0]))
        await world.work(world.holder(1), "stopped")
        for number, reason in ((0, "was removed"), (7, "there is no machine 7")):
            with pytest.raises(errors.Refused, match=reason):
                await world.apart(lambda tx, number=number: enrolment.replace_secret(tx, number, "late"))
        assert world.kept() == {}

    jumping_loop.run(story())


def test_no_machine_starts_until_the_draft_is_available():
    async def story() -> None:
        world = World()
        world.trouble = errors.NotReady("no certificate yet")
        await world.apart(lambda tx: tables.add(tx, [UUID]))
        provisioner = world.holder(1)
        with pytest.raises(TimeoutError):
            await world.work(provisioner, "started", seconds=3)
        assert (world.states(), world.secrets(), world.cloud.made) == (["pending"], [], [])
        assert "no certificate yet" in str(provisioner.report()["trouble"])
        assert 3 <= world.drafts <= 8, "the provisioner retries with pauses"
        world.trouble = None
        await world.work(provisioner, "started")

    jumping_loop.run(story())
