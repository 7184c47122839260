"""Identifies the user at the other end of a loopback TCP connection. Without TLS, only this keeps other users out."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
import struct
import sys
from pathlib import Path
from typing import Final

REFUSAL: Final = (
    "without a secret, only the member's own user and root can connect; to share the database, give the members a"
    " secret and give the other user a client certificate"
)

_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_TCP_LISTEN: Final = 10
# struct nlmsghdr and struct inet_diag_req_v2. Ports and addresses are in network order.
_REQUEST: Final = struct.Struct("=IHHII BBxxI 2s2s16s16sIQ")
# struct nlmsghdr and struct inet_diag_msg, of which this reads the type, the state, the user and the inode.
_REPLY: Final = struct.Struct("=4xH10x xB2x48x12xII")
_ALL: Final = 2**64 - 1

type _Address = tuple[ipaddress.IPv4Address | ipaddress.IPv6Address, int]


def is_trusted(stream: socket.socket) -> bool:
    """Return whether this process's user, or root, has the other end of this connection open."""
    return user_of(stream) in (0, os.geteuid())


def user_of(stream: socket.socket) -> int | None:
    """Return the user id of the other end, or None if no process on this machine has that end open."""
    try:
        remote, local = _address(stream.getpeername()), _address(stream.getsockname())
        socket_info = _ask_netlink(remote, local) or _read_proc(remote, local)
    except OSError:
        return None
    if socket_info is None:
        return None
    state, user, inode = socket_info
    # A closed socket has no inode, and appears to be root's. If there is no such connection, netlink returns a
    # listener.
    return user if inode and state != _TCP_LISTEN else None


def _address(name: tuple[str, int]) -> _Address:
    return ipaddress.ip_address(name[0].partition("%")[0]), name[1]


def _ask_netlink(source: _Address, destination: _Address) -> tuple[int, int, int] | None:
    """Return the socket's state, user and inode, or None if it is not found or a sandbox forbids netlink."""
    family = socket.AF_INET if source[0].version == 4 else socket.AF_INET6
    header = (_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 0, 0, family, socket.IPPROTO_TCP, 2**32 - 1)
    ports = source[1].to_bytes(2, "big"), destination[1].to_bytes(2, "big")
    with contextlib.suppress(OSError), socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_REQUEST.pack(*header, *ports, source[0].packed, destination[0].packed, 0, _ALL))
        reply = kernel.recv(4096, socket.MSG_DONTWAIT)  # The reply is ready by the time `send` returns.
        if len(reply) >= _REPLY.size:
            kind, state, user, inode = _REPLY.unpack_from(reply)
            return (state, user, inode) if kind == _SOCK_DIAG_BY_FAMILY else None
    return None


def _read_proc(source: _Address, destination: _Address) -> tuple[int, int, int] | None:
    """Like `_ask_netlink`, but slower, because the kernel lists every socket."""
    endpoints = [_format_for_proc(source), _format_for_proc(destination)]
    with Path("/proc/net/tcp" if source[0].version == 4 else "/proc/net/tcp6").open() as table:
        for row in map(str.split, table):
            if row[1:3] == endpoints:
                return int(row[3], 16), int(row[7]), int(row[9])
    return None


def _format_for_proc(address: _Address) -> str:
    packed = address[0].packed
    words = (int.from_bytes(packed[i : i + 4], sys.byteorder) for i in range(0, len(packed), 4))
    return f"{''.join(f'{word:08X}' for word in words)}:{address[1]:04X}"
