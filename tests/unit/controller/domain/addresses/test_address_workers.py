"""The address reporter and the address setter: which rows they write, and when revisions increase."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from controller.domain.addresses import tables
from controller.domain.addresses.reporter import AddressReporter
from controller.domain.addresses.setter import AddressSetter
from controller.domain.addresses.tables import BadSpace, Published
from dbaccessor import errors
from fakes import jumping_loop
from fakes.sqlite_database import SqliteDatabase

LIB = Path(__file__).parents[5] / "lib"
PATCHES = (
    LIB / "dbaccessor/schema/0001-controller.sql",
    LIB / "controller/schema/controller/0001-models.sql",
    LIB / "controller/schema/controller/0002-api-addresses.sql",
)


class Controllers:
    """A database with members, and helpers that change it."""

    def __init__(self, *members: str) -> None:
        self.database = SqliteDatabase(*PATCHES)
        self.setter = AddressSetter(self.database, 17070)
        for number in members:
            self.join(number)

    def join(self, number: str) -> None:
        self.database.sqlite.execute(
            "INSERT INTO controller_node (controller_id, dqlite_node_id, name, dqlite_bind_address, generation)"
            " VALUES (?, ?, ?, ?, 1)",
            (number, f"7{number}", f"controller-{number}-7{number}", f"10.0.0.{number}"),
        )

    def leave(self, number: str) -> None:
        self.database.sqlite.execute("DELETE FROM controller_node WHERE controller_id = ?", (number,))

    def set(self, space: str) -> None:
        self.database.sqlite.execute(
            'INSERT INTO controller_config ("key", value) VALUES (?, ?) ON CONFLICT ("key") DO UPDATE SET value = ?',
            (tables.MANAGEMENT_SPACE, space, space),
        )

    def do[T](self, step: Callable[[SqliteDatabase], Awaitable[T]]) -> T:
        return jumping_loop.run(self.database.run(step))

    def report(self, number: str, *addresses: str, port: int = 17070) -> bool:
        return self.do(lambda tx: tables.report(tx, number, addresses, port))

    def poll(self) -> bool:
        return jumping_loop.run(self.setter.poll())

    def published(self, audience: str) -> Published | None:
        return self.do(lambda tx: tables.published(tx, audience))

    def list(self, audience: str) -> dict[str, list[str]]:
        found = self.published(audience)
        assert found is not None
        return {controller_id: [str(server) for server in servers] for controller_id, servers in found.servers.items()}

    def revisions(self) -> tuple[int, int]:
        found = [self.published(audience) for audience in (tables.AGENTS, tables.CLIENTS)]
        assert all(found)
        return tuple(f.revision for f in found)


def test_setter_publishes_both_lists_and_skips_unchanged_ones():
    them = Controllers("1", "2")
    them.report("1", "10.1.0.1", "8.8.8.8")

    assert them.poll()

    assert them.list(tables.AGENTS) == {"1": ["10.1.0.1:17070", "8.8.8.8:17070"], "2": ["10.0.0.2:17070"]}
    assert them.list(tables.CLIENTS) == {"1": ["8.8.8.8:17070", "10.1.0.1:17070"], "2": ["10.0.0.2:17070"]}
    writes = them.database.writes
    assert not them.poll()
    assert not them.report("1", "8.8.8.8", "10.1.0.1")
    assert not them.poll()
    assert them.database.writes == writes
    assert them.revisions() == (1, 1)


def test_new_address_increments_the_revision_of_both_lists():
    them = Controllers("1")
    them.poll()

    them.report("1", "10.0.0.1", "10.0.0.100")
    them.poll()

    assert them.revisions() == (2, 2)


def test_unencrypted_provider_adds_a_note_to_the_published_list():
    them = Controllers("1")
    them.poll()
    them.do(lambda tx: tables.put_setting(tx, "local-provider", "http://10.77.0.1:17999"))
    them.poll()
    (note,) = them.published(tables.AGENTS).notes
    assert "secrets of new machines are sent unencrypted" in note
    them.do(lambda tx: tables.put_setting(tx, "local-provider", "https://10.77.0.1:17999"))
    them.poll()
    assert them.published(tables.AGENTS).notes == ()


def test_management_space_changes_only_the_agents_list():
    them = Controllers("1", "2")
    them.report("1", "10.0.0.1", "10.1.0.1", "10.2.0.1")
    them.report("2", "10.0.0.2", "10.1.0.2")
    them.do(lambda tx: tables.set_space(tx, "blue", ["10.1.0.0/16"]))
    them.do(lambda tx: tables.set_space(tx, "red", ["10.2.0.0/16"]))
    them.poll()
    everything = them.list(tables.AGENTS)

    them.set("blue")
    them.poll()
    assert them.list(tables.AGENTS) == {"1": ["10.1.0.1:17070"], "2": ["10.1.0.2:17070"]}
    assert them.setter.report()["notes"] == []

    them.set("red")
    them.poll()
    assert them.list(tables.AGENTS) == {"1": ["10.2.0.1:17070"], "2": ["10.0.0.2:17070", "10.1.0.2:17070"]}
    (note,) = them.setter.report()["notes"]
    assert "controller 2 has no address in juju-mgmt-space red" in note
    assert them.setter.report()["fallbacks"] == ["2"]
    assert them.published(tables.AGENTS).notes == (note,)

    them.set("nowhere")
    them.poll()
    assert them.list(tables.AGENTS) == everything
    (note,) = them.setter.report()["notes"]
    assert "no such space exists" in note

    revision, _ = them.revisions()
    them.set("")
    them.poll()
    assert them.list(tables.AGENTS) == everything
    assert them.published(tables.AGENTS).notes == ()
    assert them.revisions() == (revision, 1), "an unchanged list keeps its revision"


def test_departed_member_loses_its_list_entries_and_rows():
    them = Controllers("1", "2")
    them.report("2", "10.0.0.2", "10.7.0.2")
    them.poll()

    them.leave("2")
    them.poll()

    assert them.list(tables.AGENTS) == {"1": ["10.0.0.1:17070"]}
    assert them.database.sqlite.execute("SELECT count(*) FROM controller_api_address").fetchone() == (0,)
    assert not them.report("2", "10.0.0.2"), "a removed member cannot report addresses"


def test_empty_report_keeps_the_previous_addresses():
    them = Controllers("1")
    them.report("1", "10.5.0.1")

    assert not them.report("1")
    them.poll()

    assert them.list(tables.AGENTS) == {"1": ["10.5.0.1:17070"]}


def test_an_incomplete_discovery_leaves_the_last_list_published():
    them = Controllers("1")
    them.poll()
    before = them.list(tables.AGENTS)

    them.leave("1")
    assert not them.poll()

    assert them.list(tables.AGENTS) == before
    assert "keeping the last published list" in them.setter.report()["notes"][0]


def test_set_space_moves_subnets_and_rejects_bad_input():
    them = Controllers("1")
    assert them.do(lambda tx: tables.set_space(tx, "blue", ["10.1.0.0/16", "fd00::/64"]))
    assert not them.do(lambda tx: tables.set_space(tx, "blue", ["fd00::/64", "10.1.0.0/16"]))
    assert them.do(lambda tx: tables.set_space(tx, "red", ["10.1.0.0/16"]))
    spaces = them.do(tables.spaces)
    assert (spaces.of("10.1.0.1"), spaces.of("fd00::1"), spaces.of("10.2.0.1")) == ("red", "blue", "alpha")

    for name, subnets, named in [
        ("blue", ["10.1.0.1/16"], "10.1.0.1/16"),
        ("blue", ["here"], "'here' is not a valid subnet"),
        ("alpha", ["10.1.0.0/16"], "'alpha' cannot be assigned subnets"),
        ("", [], "'' is not a valid space name"),
        (
            "My Net",
            ["10.1.0.0/16"],
            "'My Net' is not a valid space name",
        ),  # It could never be the management space.
    ]:
        with pytest.raises(BadSpace, match=named):
            them.do(lambda tx, n=name, s=subnets: tables.set_space(tx, n, s))
    assert them.do(tables.spaces) == spaces

    assert them.do(lambda tx: tables.set_space(tx, "blue", [])), "a space without subnets is still a space"
    assert them.do(tables.spaces).knows("blue")
    assert them.do(lambda tx: tables.remove_space(tx, "red"))
    assert not them.do(lambda tx: tables.remove_space(tx, "red"))
    assert them.do(tables.spaces).of("10.1.0.1") == "alpha"


def test_setter_survives_a_database_error_and_logs_it_once(caplog: pytest.LogCaptureFixture):
    them = Controllers("1")

    async def play() -> None:
        task = asyncio.create_task(them.setter.run())
        them.database.trouble = errors.NotReady("no leader")
        await asyncio.sleep(0.5)
        assert them.setter.report()["problem"] == "no leader"
        await asyncio.sleep(1)
        assert (them.setter.report()["problem"], them.setter.report()["published"]) == ("", 1)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    jumping_loop.run(play())

    (logged,) = [r.message for r in caplog.records if "no leader" in r.message]
    assert "address lists" in logged


class Fenced(Exception):
    """The error that a lease raises once another holder has advanced the fence."""


def test_fenced_setter_ends_without_publishing():
    them = Controllers("1")
    them.database.trouble = Fenced("another holder")

    with pytest.raises(Fenced):
        jumping_loop.run(them.setter.run())

    assert them.published(tables.AGENTS) is None


def test_reporter_writes_changed_addresses_and_restores_deleted_rows():
    them = Controllers("1")
    own: list[str] = ["10.0.0.1"]
    asked = 0

    def addresses() -> tuple[tuple[str, ...], int]:
        nonlocal asked
        asked += 1
        if own == ["error"]:
            raise OSError("the kernel does not answer")
        return tuple(sorted(own)), 17070

    reporter = AddressReporter(them.database, "1", addresses)

    def rows() -> list[str]:
        return [r[0] for r in them.database.sqlite.execute("SELECT address FROM controller_api_address ORDER BY 1")]

    async def play() -> None:
        task = asyncio.create_task(reporter.run())
        await asyncio.sleep(5.5)
        assert (rows(), them.database.writes, asked) == (["10.0.0.1"], 1, 22)
        own[:] = ["10.0.0.9", "10.0.0.8"]
        await asyncio.sleep(1)
        assert rows() == ["10.0.0.8", "10.0.0.9"]
        own[:] = []
        await asyncio.sleep(1)
        assert rows() == ["10.0.0.8", "10.0.0.9"], "an empty address list keeps the rows"
        own[:] = ["error"]
        await asyncio.sleep(1)
        assert reporter.report()["problem"] == "the kernel does not answer"
        own[:] = ["10.0.0.8", "10.0.0.9"]
        them.database.sqlite.execute("DELETE FROM controller_api_address")
        await asyncio.sleep(40)
        assert rows() == ["10.0.0.8", "10.0.0.9"]
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    jumping_loop.run(play())
