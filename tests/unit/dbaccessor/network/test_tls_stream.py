"""Connections to a node: no accepted connection is lost, and a backlog that waited too long is not delivered."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterator

import pytest

from dbaccessor.member.proxy.pump import Pump
from dbaccessor.network.tls_stream import Stream, accept

# More than a pair of sockets holds.
MUCH = b"x" * (8 << 20)


@pytest.fixture
def sockets() -> Iterator[list[socket.socket]]:
    """The sockets of the far end, of the pump (two), and of the node."""
    with contextlib.ExitStack() as stack:
        ends = [stack.enter_context(end) for _ in range(2) for end in socket.socketpair()]
        for end in ends:
            end.setblocking(False)
        yield ends


async def read_to_end(reader: socket.socket) -> int:
    loop, count = asyncio.get_running_loop(), 0
    while chunk := await loop.sock_recv(reader, 1 << 20):
        count += len(chunk)
    return count


async def delivered(ends: list[socket.socket], paused_seconds: float) -> int:
    """Send MUCH while the node pauses for this long by the loop's clock. Return how many bytes it then gets."""
    far, outer, inner, node = ends
    loop = asyncio.get_running_loop()
    pump = Pump(Stream(outer), inner, node=True, stale_seconds=0.5)
    running = asyncio.create_task(pump.run())

    async def send() -> None:
        with contextlib.suppress(OSError):
            await loop.sock_sendall(far, MUCH)
            far.shutdown(socket.SHUT_WR)

    sending = asyncio.create_task(send())
    while pump._ways[0].blocked_since is None:
        await asyncio.sleep(0.001)
    clock = loop.time
    loop.time = lambda: clock() + paused_seconds  # type: ignore[method-assign]
    async with asyncio.timeout(20):
        count = await read_to_end(node)
        await asyncio.gather(sending, running)
    return count


def test_all_bytes_are_delivered_after_a_short_pause(sockets):
    assert asyncio.run(delivered(sockets, 0)) == len(MUCH)


def test_backlog_is_dropped_and_connection_closed_after_a_long_pause(sockets):
    """The node gets no more than the socket buffers held."""
    assert 0 < asyncio.run(delivered(sockets, 1)) < len(MUCH) / 2


@pytest.mark.parametrize("turns", range(4))
def test_cancelled_accept_loses_no_connection(turns: int):
    async def story() -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.setblocking(False)
            accepting = asyncio.create_task(accept(listener))
            await asyncio.sleep(0)
            with socket.create_connection(listener.getsockname()) as caller:
                for _ in range(turns):
                    await asyncio.sleep(0)
                accepting.cancel()
                await asyncio.wait({accepting})
                async with asyncio.timeout(5):
                    taken, address = await accept(listener) if accepting.cancelled() else accepting.result()
                assert address == caller.getsockname()
                taken.close()

    asyncio.run(story())
