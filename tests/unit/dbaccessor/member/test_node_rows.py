"""Writing and reading the rows that map controllers to nodes."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest

from dbaccessor.member import node_rows
from dbaccessor.member.node_rows import NodeRow
from dbaccessor.state.identity import Epoch, Identity, Known
from fakes.sqlite_database import SqliteDatabase

LEFT = Known("2", "controller-2-102", "10.0.0.12", dropped=True)


def member(controller_id: str, dqlite_id: int) -> Identity:
    return Identity(
        cluster_uuid="u", controller_id=controller_id, dqlite_id=dqlite_id, epoch=Epoch(1, "a"), state="member"
    )


def test_node_rows_and_dropped_members_are_read_in_one_query():
    database = SqliteDatabase()
    asked: list[str] = []
    inner = database.read

    async def read(sql: str, *arguments: Any, **options: Any) -> Any:
        asked.append(sql)
        return await inner(sql, *arguments, **options)

    database.read = read  # type: ignore[method-assign]
    known = cast(Any, database)

    async def play() -> None:
        await node_rows.announce(known, member("2", 102), "10.0.0.12", 3, ())
        await node_rows.announce(known, member("0", 100), "10.0.0.10", 0, (), 1)
        nodes, dropped = await node_rows.rows(known)
        assert set(nodes) == {
            NodeRow("0", "controller-0-100", "10.0.0.10", 0),
            NodeRow("2", "controller-2-102", "10.0.0.12", 3),
        }
        assert dropped == ()

        await node_rows.announce(known, member("0", 100), "10.0.0.10", 4, (LEFT,), 1)
        assert await node_rows.rows(known) == ((NodeRow("0", "controller-0-100", "10.0.0.10", 4),), (LEFT,))

        await node_rows.forget_dropped(known, [LEFT.name])
        assert await node_rows.rows(known) == ((NodeRow("0", "controller-0-100", "10.0.0.10", 4),), ())

    asyncio.run(play())
    assert len(asked) == 3


def test_node_may_join_before_the_first_member_has_written_its_row():
    database = cast(Any, SqliteDatabase())
    request = SimpleNamespace(controller_id="1", dqlite_id=101, name="controller-1-101", address="10.0.0.11")

    async def play() -> set[str]:
        await node_rows.record_joining(database, cast(Any, request), 1, "u")
        await node_rows.announce(database, member("0", 100), "10.0.0.10", 1, ())
        return {row.controller_id for row in (await node_rows.rows(database))[0]}

    assert asyncio.run(play()) == {"0", "1"}


@pytest.mark.parametrize("joins_first", [False, True])
def test_data_from_another_cluster_keeps_none_of_its_members(joins_first: bool):
    database = cast(Any, SqliteDatabase())
    request = SimpleNamespace(controller_id="4", dqlite_id=104, name="controller-4-104", address="10.0.0.14")
    recovered = msgspec.structs.replace(member("0", 200), cluster_uuid="new")

    async def play() -> tuple[set[tuple[str, int]], tuple[Known, ...]]:
        await node_rows.announce(database, member("0", 100), "10.0.0.10", 9, (LEFT,))
        await node_rows.announce(database, member("1", 101), "10.0.0.11", 9, ())
        if not joins_first:
            await node_rows.announce(database, recovered, "10.0.0.13", 0, ())
        await node_rows.record_joining(database, cast(Any, request), 2, "new")
        await node_rows.announce(database, recovered, "10.0.0.13", 0, ())
        nodes, dropped = await node_rows.rows(database)
        return {(row.name, row.generation) for row in nodes}, dropped

    assert asyncio.run(play()) == ({("controller-0-200", 0), ("controller-4-104", 2)}, ())
