"""Interrupts an operation of the asyncio client at a chosen commit."""

import asyncio
import itertools

import pytest

from dbaccessor.dqlite.protocol.connection import Connection


def after_commit(monkeypatch, number, then):
    """Call `then` with the connection once this many commits have been sent."""
    real = Connection.send
    commits = itertools.count(1)

    def send(connection, data):
        real(connection, data)
        if (b"COMMIT" in data or b"VACUUM\0" in data) and next(commits) == number:
            then(connection)

    monkeypatch.setattr(Connection, "send", send)


async def is_interrupted(work, number):
    """Run `work`, and cancel it after the given commit, which has the same effect as a kill."""
    with pytest.MonkeyPatch.context() as patch:
        task = asyncio.ensure_future(work)
        after_commit(patch, number, lambda _: task.cancel())
        await asyncio.wait([task])
    if not task.cancelled():
        task.result()
    await asyncio.sleep(0)
    return task.cancelled()
