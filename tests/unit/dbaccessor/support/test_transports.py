"""Closing an asyncio connection that may already have closed."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

import pytest

from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.support import transports
from samples.certificate_authority import TestAuthority


def test_a_tls_connection_that_was_closed_twice_can_be_aborted(tmp_path: Path):
    contexts = Keyring(TestAuthority().write(tmp_path, "0"), "0").current()

    async def story() -> None:
        async def serve(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.close()

        async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=contexts.server) as server:
            _, writer = await asyncio.open_connection(
                *server.sockets[0].getsockname(), ssl=contexts.client, server_hostname=""
            )
            writer.close()
            writer.close()

            transports.abort(writer.transport)

            assert writer.is_closing()

    asyncio.run(story())


def test_shut_down_ends_both_halves_of_a_duplicated_socket_and_keeps_the_descriptor():
    ours, theirs = socket.socketpair()
    with ours, theirs, ours.dup():
        theirs.settimeout(5)

        transports.shut_down(ours.fileno())

        assert theirs.recv(1) == b""
        with pytest.raises(BrokenPipeError):
            theirs.send(b"x")
        assert ours.recv(1) == b""
    transports.shut_down(ours.fileno())
