"""The space updater applies and removes the charm's management space, and protects it from other changes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from controller.domain.addresses import space_updater, tables
from controller.domain.addresses.controller_config import ControllerConfig
from controller.domain.addresses.space_updater import SpaceUpdater
from controller.domain.addresses.spaces import SpaceService
from dbaccessor import errors
from dbaccessor.conf import ControllerConf, ManagementSpace
from fakes import jumping_loop
from fakes.sqlite_database import SqliteDatabase

LIB = Path(__file__).parents[5] / "lib"
PATCHES = [LIB / "dbaccessor/schema/0001-controller.sql", *sorted((LIB / "controller/schema/controller").glob("*.sql"))]
MGMT = ManagementSpace("mgmt", ("10.1.0.0/24", "fd00:1::/64"))


class Rows:
    """A database, and the space updater of one controller whose configuration the test sets."""

    def __init__(self) -> None:
        self.database = SqliteDatabase(*PATCHES)
        self.conf: ControllerConf | None = None
        self.application = "ctl"
        self.keeper = SpaceUpdater(self.database, lambda: self.conf)
        self.config = ControllerConfig(self.database)
        self.spaces = SpaceService(self.database)

    def configure(self, generation: int, space: ManagementSpace | None, cluster: str = "u-1") -> bool:
        self.conf = ControllerConf(
            controller_id="0",
            generation=generation,
            cluster_uuid=cluster,
            management_space=space,
            application=self.application,
        )
        return self.poll()

    def poll(self) -> bool:
        return jumping_loop.run(self.keeper.poll())

    def do[T](self, step: Callable[[SqliteDatabase], Awaitable[T]]) -> T:
        return jumping_loop.run(self.database.run(step))

    def shown(self) -> tuple[str, dict[str, list[str]]]:
        """Return the setting, and the spaces with their subnets."""
        found = jumping_loop.run(self.spaces.all())
        return found.management_space, {s.name: list(s.subnets) for s in found.spaces if s.name != "alpha"}

    def operator_sets(self, space: str, *subnets: str) -> None:
        jumping_loop.run(self.spaces.set(space, subnets))
        jumping_loop.run(self.config.set({"juju-mgmt-space": space}))


NOTHING: tuple[str, dict[str, list[str]]] = ("", {})


def test_updater_applies_the_configured_space_and_skips_unchanged_rows():
    them = Rows()

    assert them.configure(3, MGMT)
    assert them.shown() == ("mgmt", {"mgmt": list(MGMT.subnets)})
    writes = them.database.writes
    assert not them.poll()
    assert not them.do(lambda tx: space_updater.apply(tx, them.conf))
    assert them.database.writes == writes

    assert them.configure(4, ManagementSpace("mgmt", ("10.2.0.0/24",)))
    assert them.shown() == ("mgmt", {"mgmt": ["10.2.0.0/24"]})
    assert them.configure(5, ManagementSpace("other"))
    assert them.shown() == ("other", {"other": []}), "the space of the old name is gone; one without subnets is a space"
    assert them.configure(6, None)
    assert them.shown() == NOTHING


def test_without_the_option_the_updater_leaves_operator_spaces_alone():
    them = Rows()
    them.operator_sets("blue", "10.1.0.0/24")
    writes = them.database.writes

    assert not them.configure(3, None)
    assert not them.configure(4, None)

    assert them.shown() == ("blue", {"blue": ["10.1.0.0/24"]})
    assert them.database.writes == writes


def test_option_overrides_the_operator_space_and_takes_its_subnets():
    them = Rows()
    them.operator_sets("blue", "10.1.0.0/24", "10.1.0.128/25", "10.7.0.0/16")

    them.configure(3, MGMT)

    assert them.shown() == ("mgmt", {"mgmt": list(MGMT.subnets), "blue": ["10.7.0.0/16"]})
    assert them.do(tables.spaces).of("10.1.0.200") == "mgmt", "a narrower subnet would have kept it"


def test_updater_restores_deleted_rows():
    them = Rows()
    them.configure(3, MGMT)
    them.database.sqlite.execute("DELETE FROM subnet")
    them.database.sqlite.execute("DELETE FROM controller_config WHERE \"key\" = 'juju-mgmt-space'")

    async def play() -> None:
        task = asyncio.create_task(them.keeper.run())
        await asyncio.sleep(12)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    jumping_loop.run(play())

    assert them.shown() == ("mgmt", {"mgmt": list(MGMT.subnets)})


def test_older_generation_does_not_undo_a_newer_one():
    them = Rows()
    them.configure(5, MGMT)

    assert not them.configure(4, None)
    assert not them.configure(4, ManagementSpace("old"))
    assert them.shown() == ("mgmt", {"mgmt": list(MGMT.subnets)})
    assert them.configure(6, None)
    assert not them.configure(5, MGMT)
    assert them.shown() == NOTHING


def test_generation_of_another_cluster_is_ignored():
    """This happens when a backup is restored into a new set of controllers."""
    them = Rows()
    them.configure(50, MGMT)

    assert them.configure(2, ManagementSpace("fresh"), cluster="u-2")

    assert them.shown() == ("fresh", {"fresh": []})


def test_changing_the_charm_space_is_refused_with_the_juju_command():
    them = Rows()
    them.configure(3, MGMT)
    how = "`juju config ctl juju-mgmt-space=…`"
    refused = [
        (them.config.set({"juju-mgmt-space": "blue"}), how),
        (them.config.set({"juju-mgmt-space": ""}), how),
        (them.config.set({"juju-mgmt-space": "blue", "local-provider": "http://h:1"}), how),
        (them.spaces.set("mgmt", ("10.9.0.0/24",)), "juju bind ctl management="),
        (them.spaces.remove("mgmt"), how),
        (them.spaces.set("blue", ("10.9.0.0/24", "10.1.0.0/24")), "10.1.0.0/24 is in space mgmt"),
        (them.spaces.set("blue", ("fd00:1::/96",)), "fd00:1::/96 is in space mgmt"),
    ]

    for asked, named in refused:
        with pytest.raises(errors.Refused, match="the charm's juju-mgmt-space option") as error:
            jumping_loop.run(asked)
        assert named in str(error.value)

    assert them.shown() == ("mgmt", {"mgmt": list(MGMT.subnets)})
    assert jumping_loop.run(them.config.all())["local-provider"] == "", "a refused request changes no setting"


def test_remedy_has_a_placeholder_if_the_application_is_unknown():
    them = Rows()
    them.application = ""
    them.configure(3, MGMT)

    with pytest.raises(errors.Refused, match="juju config <application> juju-mgmt-space="):
        jumping_loop.run(them.config.set({"juju-mgmt-space": ""}))

    them.application = "ctl"  # The unit was refreshed to a charm that says it.
    assert them.configure(3, MGMT)
    assert not them.poll()
    with pytest.raises(errors.Refused, match="juju config ctl juju-mgmt-space="):
        jumping_loop.run(them.config.set({"juju-mgmt-space": ""}))


def test_only_the_charm_space_is_locked_until_the_option_is_unset():
    them = Rows()
    them.configure(3, MGMT)

    jumping_loop.run(them.config.set({"local-provider": "http://h:1"}))
    jumping_loop.run(them.spaces.set("wide", ("10.0.0.0/8",)))
    assert them.do(tables.spaces).of("10.1.0.7") == "mgmt", "the charm's subnet is narrower"
    jumping_loop.run(them.spaces.remove("wide"))
    with pytest.raises(errors.Refused, match="not a valid subnet"):
        jumping_loop.run(them.spaces.set("bad", ("10.1.0.1/24",)))

    them.configure(4, None)
    them.operator_sets("mgmt", "10.1.0.0/24")
    assert them.shown() == ("mgmt", {"mgmt": ["10.1.0.0/24"]})


def test_charm_space_record_is_not_a_setting():
    them = Rows()
    them.configure(3, MGMT)

    assert "charm-space" not in jumping_loop.run(them.config.all())
    assert jumping_loop.run(them.spaces.all()).charm_space == "mgmt"
    with pytest.raises(errors.Refused, match="there is no setting"):
        jumping_loop.run(them.config.set({"charm-space": ""}))
    assert them.do(space_updater.charm_space).space == "mgmt"


def test_updater_waits_for_a_configuration_and_survives_errors():
    them = Rows()

    async def play() -> None:
        task = asyncio.create_task(them.keeper.run())
        await asyncio.sleep(3)
        them.conf = ControllerConf(controller_id="0", generation=1, management_space=MGMT)
        them.database.trouble = errors.NotReady("no leader")
        await asyncio.sleep(1)
        assert them.keeper.report()["problem"] == "no leader"
        await asyncio.sleep(1)
        assert them.keeper.report() == {"space": "mgmt (10.1.0.0/24, fd00:1::/64)", "changes": 1, "problem": ""}
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    jumping_loop.run(play())
