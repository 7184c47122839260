"""Loses a client's connection to a real node at a chosen request."""

import pytest

from dbaccessor.client.sync.connection import Link
from dbaccessor.client.sync.stream import Disconnected
from dbaccessor.dqlite.protocol.connection import Connection

MARK = b"INSERT INTO schema_commit_mark"


@pytest.fixture
def lose(monkeypatch):
    """Lose the next request that contains `text`, or only its answer, and then call `then`. Returns the requests."""

    def arrange(text, *, arrives, then=lambda link: None, times=1):
        lost, doomed = [], set()
        for driver in (Link, Connection):

            def send(link, data, send=driver.send):
                if text in data and len(lost) < times:
                    lost.append(data)
                    doomed.add(link)
                if arrives or link not in doomed:
                    send(link, data)

            async def receive(link, receive=driver.receive):
                if link not in doomed:
                    return await receive(link)
                if arrives:
                    await receive(link)
                link.close()
                then(link)
                raise Disconnected("lost")

            monkeypatch.setattr(driver, "send", send)
            monkeypatch.setattr(driver, "receive", receive)
        return lost

    return arrange
