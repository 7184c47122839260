"""Keeps the children of a program that forks, as `multiprocessing` does, from holding the node's locks and sockets.

A child inherits every descriptor, but none of the node's threads. As long as it lives, the locks stay taken, the port
stays in use, and no connection ends. So the node could not start again, neither in this process nor in a new one.

libdqlite does not say which descriptors it has. So the child looks at all of its own, and recognises them by name.
"""

from __future__ import annotations

import contextlib
import os
import socket
import stat
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from dbaccessor.dqlite import local_node

_DESCRIPTORS: Final = Path("/proc/self/fd")
# Unlike getpeername, this option also works while a socket is still connecting.
_SO_PEERNAME: Final = 28


@dataclass(frozen=True)
class NodeResources:
    """The files and folders that belong to a node, and the TCP port on which the members listen."""

    paths: tuple[Path, ...]
    port: int


_nodes: list[Callable[[], NodeResources]] = []


@contextlib.contextmanager
def withholding(possessions: Callable[[], NodeResources]) -> Iterator[None]:
    """While the block runs, each forked child gives up the descriptors of this node at once."""
    _nodes.append(possessions)
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):  # A child has an empty list.
            _nodes.remove(possessions)


def _give_up() -> None:
    while _nodes:
        possessions = _nodes.pop()()
        paths = [path.resolve() for path in possessions.paths]
        with Path(os.devnull).open("r+b") as nothing:
            for entry in list(_DESCRIPTORS.iterdir()):
                with contextlib.suppress(OSError):
                    if _belongs(entry, paths, possessions.port):
                        # Keep the number taken: an object that the child has inherited may still close it.
                        os.dup2(nothing.fileno(), int(entry.name), inheritable=False)


def _belongs(entry: Path, paths: list[Path], port: int) -> bool:
    fd = int(entry.name)
    if not stat.S_ISSOCK(os.fstat(fd).st_mode):
        return any(entry.readlink().is_relative_to(path) for path in paths)
    # Without SOCK_NONBLOCK, Python would apply its default timeout, and so change the parent's socket too.
    found = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK, fileno=fd)
    try:
        if found.family == socket.AF_UNIX:
            return local_node.is_internal_name(found.getsockname()) or local_node.is_internal_name(found.getpeername())
        if found.family in (socket.AF_INET, socket.AF_INET6):
            return found.getsockname()[1] == port or _peer_port(found) == port
        return False
    finally:
        found.detach()


def _peer_port(stream: socket.socket) -> int:
    family_and_port = stream.getsockopt(socket.SOL_SOCKET, _SO_PEERNAME, 4)
    return int.from_bytes(family_and_port[2:], "big")


os.register_at_fork(after_in_child=_give_up)
