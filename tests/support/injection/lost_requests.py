"""Drops a client's connection to a real node at a chosen request."""

import pytest

from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.sync.stream import Disconnected
from dbaccessor.dqlite.protocol.connection import Connection

MARK = b"INSERT INTO schema_commit_mark"


@pytest.fixture
def lose(monkeypatch):
    """Drop the next request that contains `text`, or only its response, and then call `then`. Return the requests.

    With `answers`, that many responses to the requests that were sent together arrive first.
    """

    def arrange(text, *, arrives, then=lambda connection: None, times=1, answers=0):
        lost, doomed, answered = [], set(), []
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
                if len(answered) < answers:
                    answered.append(await receive(connection))
                    return answered[-1]
                if arrives:
                    await receive(connection)
                connection.close()
                then(connection)
                raise Disconnected("lost")

            monkeypatch.setattr(driver, "send", send)
            monkeypatch.setattr(driver, "receive", receive)
        return lost

    return arrange
