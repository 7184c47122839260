"""One connection to a controller: the errors that callers get when it ends or cannot be opened."""

from __future__ import annotations

import asyncio
import gc
from typing import Any

import pytest
import websockets
from websockets.frames import Close

from controller.api import TooLate, connection
from controller.api.connection import Connection, ConnectionEnded
from controller.api.dial import Kind, PeerError
from controller.api.scopes import HostPort
from samples.certificate_authority import TestAuthority


class Ending:
    """A websocket whose peer disconnects during a send."""

    def __init__(self) -> None:
        self.sending = asyncio.Event()
        self.ends = asyncio.Event()
        self.closed = False
        self._end = websockets.ConnectionClosedError(None, Close(1011, "keepalive ping timeout"))

    async def send(self, _: Any, *, text: bool) -> None:
        self.sending.set()
        await self.ends.wait()
        await asyncio.sleep(0.01)  # The reader hears of it first.
        raise self._end

    async def recv(self, *, decode: bool) -> bytes:
        await self.ends.wait()
        raise self._end

    async def close(self, code: int = 1000) -> None:
        self.closed = True


def test_request_without_a_response_raises_the_exported_too_late():
    async def play() -> None:
        connection = Connection(HostPort("10.0.0.1", 17070), "0", Ending())  # type: ignore[arg-type]
        with pytest.raises(TooLate):
            await connection.call("Pinger", 1, "Ping", deadline_seconds=0.01)
        await connection.close()

    asyncio.run(play())


def test_close_during_send_raises_once_and_leaks_no_exception():
    complaints: list[dict[str, Any]] = []

    async def play() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, told: complaints.append(told))
        socket = Ending()
        connection = Connection(HostPort("10.0.0.1", 17070), "0", socket)  # type: ignore[arg-type]
        asking = asyncio.create_task(connection.call("Pinger", 1, "Ping"))
        await socket.sending.wait()
        socket.ends.set()
        with pytest.raises(ConnectionEnded, match="stopped responding .keepalive ping timeout"):
            await asking
        del asking
        await connection.close()
        gc.collect()

    asyncio.run(play())
    gc.collect()

    assert complaints == []


def test_cancelled_close_raises_cancelled_error_and_closes_the_websocket():
    """An agent that is stopped while it closes a connection must end, and not dial again."""

    async def play() -> None:
        socket = Ending()
        connection = Connection(HostPort("10.0.0.1", 17070), "0", socket)  # type: ignore[arg-type]
        closing = asyncio.create_task(connection.close())
        await asyncio.sleep(0)  # `close` now waits for the end of its reader.

        closing.cancel()
        await asyncio.wait([closing])

        assert closing.cancelled()
        assert socket.closed

    asyncio.run(play())


@pytest.mark.parametrize("host", ["a" * 64 + ".example", "a..b", "ä" * 64, "x\0y"])
def test_invalid_host_name_is_a_network_error(host: str):
    context = connection.client_context(TestAuthority().current.certificate)

    async def play() -> None:
        await connection.connect(HostPort(host, 17070), context)

    with pytest.raises(PeerError, match="invalid host name") as raised:
        asyncio.run(play())
    assert raised.value.kind is Kind.NETWORK
