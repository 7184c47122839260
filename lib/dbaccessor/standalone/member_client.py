"""Talks to a member process without registering as a client. Imports are kept small for health checks."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Final

from dbaccessor.standalone import messages, sockets
from dbaccessor.standalone.messages import Ask, Message, State
from dbaccessor.state import socket_codec

_ASK_SECONDS: Final = 3.0


def ask(state_dir: Path) -> State | None:
    """Return the member's state, or None if no member process responds."""
    with contextlib.closing(tell(state_dir, Ask(), _ASK_SECONDS)) as responses:
        return next((response for response in responses if isinstance(response, State)), None)


def known_ips(state_dir: Path) -> dict[str, tuple[str, ...]]:
    """Return the IP addresses that the member has for each host name."""
    state = ask(state_dir)
    return {} if state is None else state.ips


def tell(state_dir: Path, message: Message, seconds: float) -> Generator[Message | None]:
    """Send a message without becoming a client. Yield the responses until the member exits or `seconds` pass idle."""
    with socket.socket(socket.AF_UNIX) as stream, contextlib.suppress(OSError):
        if sockets.connect(state_dir, stream):
            stream.settimeout(seconds)
            socket_codec.send_line(stream, message)
            yield from receive(stream)


def receive(stream: socket.socket) -> Iterator[Message | None]:
    """Yield the member's messages until the connection ends or fails. An unknown message is None."""
    with contextlib.suppress(OSError):
        yield from map(messages.decode, socket_codec.receive_lines(stream))
