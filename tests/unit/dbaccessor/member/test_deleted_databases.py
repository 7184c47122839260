"""How the leader processes deleted databases that could not be shrunk immediately."""

import asyncio
import contextlib
import sqlite3
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from dbaccessor.client.aio import shrinking
from dbaccessor.member.deleted_databases import DeletedDatabases
from fakes import jumping_loop


def test_a_database_stays_postponed_until_it_has_shrunk_after_its_last_deletion(monkeypatch):
    attempts = []

    async def execute(sql, params=(), **_):
        return SimpleNamespace(rows=sqlite.execute(sql, params).fetchall())

    connection = Mock(open_database=AsyncMock(), query=execute, execute=execute)
    databases = Mock(connector=Mock(to_leader=AsyncMock(return_value=connection)), database=lambda _: connection)

    async def shrink(_, name):
        """The first attempt fails, and the database is deleted again during the second."""
        attempts.append(name)
        if len(attempts) == 2:
            await shrinking.postpone(connection, name)
        return len(attempts) > 1

    async def play():
        await shrinking.postpone(connection, "shop")
        deleted = DeletedDatabases(databases=databases, cluster_view=lambda: Mock(leading=True), commit_index=lambda: 7)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(deleted.run(), 100)

    monkeypatch.setattr(shrinking, "shrink", shrink)
    with contextlib.closing(sqlite3.connect(":memory:")) as sqlite:
        jumping_loop.run(play())

    assert attempts == ["shop"] * 3
