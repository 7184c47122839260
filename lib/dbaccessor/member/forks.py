"""Prevents forked children, such as `multiprocessing` workers, from holding the node's locks and sockets.

A child inherits every file descriptor, but none of the node's threads. While it lives, the locks stay held, the port
stays in use, and no connection closes. The node could then not be restarted, either in this process or in a new one.

libdqlite does not report its descriptors, so the child inspects all of its own and recognizes them by name.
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
    """The files and directories that belong to a node, and the TCP port on which the members listen."""

    paths: tuple[Path, ...]
    port: int


_nodes: list[Callable[[], NodeResources]] = []


@contextlib.contextmanager
def release_in_children(possessions: Callable[[], NodeResources]) -> Iterator[None]:
    """While the block runs, make each forked child release this node's descriptors. `possessions` describes them."""
    _nodes.append(possessions)
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):  # The list is empty in a child.
            _nodes.remove(possessions)


def _release_descriptors() -> None:
    while _nodes:
        resources = _nodes.pop()()
        paths = [path.resolve() for path in resources.paths]
        with Path(os.devnull).open("r+b") as devnull:
            for entry in list(_DESCRIPTORS.iterdir()):
                with contextlib.suppress(OSError):
                    if _belongs_to_node(entry, paths, resources.port):
                        # Keep the number in use, because an inherited object may still close it.
                        os.dup2(devnull.fileno(), int(entry.name), inheritable=False)


def _belongs_to_node(entry: Path, paths: list[Path], port: int) -> bool:
    fd = int(entry.name)
    if not stat.S_ISSOCK(os.fstat(fd).st_mode):
        return any(entry.readlink().is_relative_to(path) for path in paths)
    # Without SOCK_NONBLOCK, Python would apply its default timeout, and so change the parent's socket too.
    stream = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK, fileno=fd)
    try:
        if stream.family == socket.AF_UNIX:
            return local_node.is_internal_name(stream.getsockname()) or local_node.is_internal_name(
                stream.getpeername()
            )
        if stream.family in (socket.AF_INET, socket.AF_INET6):
            return stream.getsockname()[1] == port or _peer_port(stream) == port
        return False
    finally:
        stream.detach()


def _peer_port(stream: socket.socket) -> int:
    family_and_port = stream.getsockopt(socket.SOL_SOCKET, _SO_PEERNAME, 4)
    return int.from_bytes(family_and_port[2:], "big")


os.register_at_fork(after_in_child=_release_descriptors)
