"""Runs every statement on the address tables against real libdqlite, as a controller would."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from clusters.dqlite_nodes import InProcess
from controller.domain.addresses import tables
from controller.domain.addresses.reporter import AddressReporter
from controller.domain.addresses.setter import AddressSetter
from controller.leases import Key, Responsibility, Token
from dbaccessor import errors, schema
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.dqlite import native

LIB = Path(__file__).parents[4] / "lib"
PATCHES = (
    LIB / "dbaccessor/schema/0001-controller.sql",
    LIB / "controller/schema/controller/0001-models.sql",
    LIB / "controller/schema/controller/0002-api-addresses.sql",
)


@pytest.fixture(scope="module", autouse=True)
def _library() -> None:
    try:
        native.load()
    except errors.LibraryTooOld as error:
        pytest.fail(f"{error} (scripts/setup installs it)")


def test_address_reports_and_spaces_are_published_on_a_real_node(tmp_path: Path):
    cluster = InProcess(tmp_path)

    async def begin(tx: Transaction) -> None:
        for path in PATCHES:
            for statement in schema.parse(path.name, path.read_text()).statements:
                await tx.execute(statement)
        await tx.execute(
            "INSERT INTO controller_node (controller_id, dqlite_node_id, name, dqlite_bind_address, generation)"
            " VALUES ('0', '7', 'controller-0-7', '10.0.0.1', 1)"
        )

    async def play() -> None:
        await asyncio.to_thread(cluster.found)
        database = Database(cluster, "controller")
        await database.run(begin, deadline_seconds=30)
        reporter = AddressReporter(database, "0", lambda: (("10.0.0.1", "10.1.0.1"), 17070))
        responsibility = Responsibility(Key("singular-controller", "m", "m"), Token(0, 1), "0", "a", lambda: 0.0)
        setter = AddressSetter(responsibility.fenced(database), 17070)

        assert await reporter.poll()
        assert await setter.poll()
        assert not await setter.poll()
        assert await database.run(lambda tx: tables.set_space(tx, "blue", ["10.1.0.0/16"]))
        await database.run(_choose_blue)
        assert await setter.poll()

        agents = await database.run(lambda tx: tables.published(tx, tables.AGENTS), read_only=True)
        clients = await database.run(lambda tx: tables.published(tx, tables.CLIENTS), read_only=True)
        assert agents is not None
        assert clients is not None
        assert ([*map(str, agents.servers["0"])], agents.revision) == (["10.1.0.1:17070"], 2)
        assert ([*map(str, clients.servers["0"])], clients.revision) == (["10.0.0.1:17070", "10.1.0.1:17070"], 1)
        assert await database.run(lambda tx: tables.remove_space(tx, "blue"))
        assert await setter.poll()
        assert "no such space exists" in setter.report()["notes"][0]
        database.close()

    try:
        asyncio.run(play())
    finally:
        cluster.close()


async def _choose_blue(tx: Transaction) -> None:
    await tx.execute('INSERT INTO controller_config ("key", value) VALUES (?, ?)', (tables.MANAGEMENT_SPACE, "blue"))
