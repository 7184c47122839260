"""Drops a client's connection to a real node at a chosen request."""

import pytest

from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.stream import Disconnected
from dbaccessor.dqlite.protocol.connection import Connection

MARK = b"INSERT INTO schema_commit_mark"


@pytest.fixture
def lose(monkeypatch):
    """Drop the next request that contains `text`, or only its response, and then call `then`. Return the requests."""

    def arrange(text, *, arrives, then=lambda connection: None, times=1):
        lost, doomed = [], set()
        for driver in (SyncConnection, Connection):

            def send(connection, data, send=driver.send):
                if text in data and len(lost) < times:
                    lost.append(data)
                    doomed.add(connection)
                if arrives or connection not in doomed:
                    send(connection, data)

            async def receive(connection, receive=driver.receive):
                if connection not in doomed:
                    return await receive(connection)
                if arrives:
                    await receive(connection)
                connection.close()
                then(connection)
                raise Disconnected("lost")

            monkeypatch.setattr(driver, "send", send)
            monkeypatch.setattr(driver, "receive", receive)
        return lost

    return arrange
