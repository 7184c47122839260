"""`Inbox` bounds the unread bytes of a connection, and detects that it has closed before the next request is sent."""

from __future__ import annotations

import asyncio
import socket

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.protocol.connection import Inbox
from fakes.fake_node import FakeNode


async def _streams() -> tuple[asyncio.StreamReader, asyncio.StreamWriter, socket.socket]:
    near, far = socket.socketpair()
    far.setblocking(False)
    reader, writer = await asyncio.open_unix_connection(sock=near)
    return reader, writer, far


async def _until_stuck(far: socket.socket) -> int:
    """Send until the other side stops reading. Return how many bytes it and the kernel took."""
    sent, idle = 0, 0
    while idle < 50:
        try:
            sent += far.send(bytes(64 * 1024))
            idle = 0
        except BlockingIOError:
            idle += 1
        await asyncio.sleep(0.001)
    return sent


def test_inbox_bounds_unread_bytes_and_resumes_on_demand():
    async def play() -> None:
        reader, writer, far = await _streams()
        with far:
            inbox = Inbox(reader, writer.transport)  # type: ignore[arg-type]
            await _until_stuck(far)
            held = inbox.decoder.pending
            assert 256 * 1024 <= held < 512 * 1024
            async with asyncio.timeout(5):
                await inbox.news()
            assert inbox.decoder.pending > held
            writer.transport.abort()

    asyncio.run(play())


@pytest.mark.parametrize("early", [True, False])
def test_inbox_notices_eof_before_or_after_its_creation(early: bool):
    async def play() -> None:
        reader, writer, far = await _streams()
        if early:
            far.close()
            async with asyncio.timeout(5):
                await reader.read()
        inbox = Inbox(reader, writer.transport)  # type: ignore[arg-type]
        if not early:
            far.close()
            async with asyncio.timeout(5):
                await inbox.news()
        assert isinstance(inbox.ended, EOFError)
        writer.transport.abort()

    asyncio.run(play())


def test_write_on_a_connection_closed_while_idle_raises_not_ready():
    """The write then provably did not happen: the error is not `Indefinite`."""

    async def play() -> None:
        async with FakeNode() as node:
            idle = await node.connect()
            async with asyncio.timeout(5):
                while not node._writers:
                    await asyncio.sleep(0)
                node._writers[0].close()
                while idle._inbox.ended is None:
                    await asyncio.sleep(0)
            with pytest.raises(errors.NotReady, match="closed"):
                await idle.execute("DELETE FROM t")
            assert not idle.usable

    asyncio.run(play())
