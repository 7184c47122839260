"""The applier's end of the socket through which the programs of this machine attach to the replica.

`dbaccessor.client.local_reads.shared_state` describes the protocol.
"""

from __future__ import annotations

import contextlib
import os
import selectors
import socket
from pathlib import Path
from typing import NamedTuple

import msgspec

from dbaccessor.client.local_reads import shared_state
from dbaccessor.client.local_reads.shared_state import Offer, SharedState
from dbaccessor.state import unix_sockets


class ReaderMessage(NamedTuple):
    """A program's request, and the socket on which it waits for the response."""

    sender: socket.socket
    data: bytes


class OfferServer:
    """Listens in the `home` directory, and sends `offer` to each program that connects. A new Offer needs a new server.

    `shared` is the memory that all these programs can read. The server has no thread: it works only during `receive`.
    """

    def __init__(self, home: Path, offer: Offer) -> None:
        self._encoded_offer = msgspec.json.encode(offer)
        self._readable: list[socket.socket] = []  # Reported by the last `select`, but not yet handled.
        with contextlib.ExitStack() as resources:
            self._descriptor = shared_state.new_descriptor()
            resources.callback(os.close, self._descriptor)
            self.shared = SharedState(self._descriptor)
            self._listener = resources.enter_context(
                unix_sockets.listening(home, shared_state.SOCKET, socket.SOCK_SEQPACKET)
            )
            self._selector = resources.enter_context(selectors.DefaultSelector())
            self._register(self._listener)
            self._resources = resources.pop_all()

    def close(self) -> None:
        """Withdraw the offer, and disconnect all programs."""
        self.shared.position = 0
        for key in self._selector.get_map().values():
            key.data.close()
        self._resources.close()

    def receive(self, timeout_seconds: float) -> ReaderMessage | None:
        """Wait for the next event, and return it if it is a request.

        Return None after the timeout, and also after a program has connected or disconnected.
        """
        if not self._readable:
            self._readable = [key.data for key, _ in self._selector.select(timeout_seconds)]
        if not self._readable:
            return None
        sender = self._readable.pop()
        if sender is self._listener:
            self._accept()
            return None
        with contextlib.suppress(OSError):
            data = sender.recv(shared_state.MAX_MESSAGE_BYTES)
            if data:
                return ReaderMessage(sender, data)
        self._selector.unregister(sender)
        sender.close()
        return None

    def answer(self, request: ReaderMessage, *, is_yes: bool) -> None:
        with contextlib.suppress(OSError):  # If the program has gone, `receive` closes its socket.
            request.sender.send(shared_state.YES if is_yes else shared_state.NO, socket.MSG_NOSIGNAL)

    def _accept(self) -> None:
        program, _ = self._listener.accept()
        self._register(program)
        with contextlib.suppress(OSError):
            socket.send_fds(program, buffers=[self._encoded_offer], fds=[self._descriptor], flags=socket.MSG_NOSIGNAL)

    def _register(self, stream: socket.socket) -> None:
        stream.setblocking(False)
        self._selector.register(stream, selectors.EVENT_READ, data=stream)
