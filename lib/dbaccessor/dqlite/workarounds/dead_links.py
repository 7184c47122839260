"""Closes a raft connection whose peer has gone silent, which libdqlite only notices when a write fails.

During a network outage, the kernel retransmits with exponential backoff, so a two-second outage can leave a connection
silent for two more seconds. If the leader loses another voter in that time, it has no majority and steps down.
`DeadLinks` therefore closes a silent connection early. Raft reconnects immediately, and retries until it succeeds.
TCP_USER_TIMEOUT is unsuitable, because such a short timeout would also close the connection to a live peer that is not
reading, and an idle connection after a single lost keepalive probe.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/member/test_silent_network.py
Remove when: the library reconnects to a follower that does not acknowledge heartbeats
"""

from __future__ import annotations

import fcntl
import socket
import struct
import termios
from collections.abc import Callable
from typing import Final

from dbaccessor.support import ticks

_POLL_SECONDS: Final = 0.25
# Close a connection after this many unanswered TCP retransmissions in a row. The kernel first retransmits after 0.2 s
# (later on a slow network), and then doubles the interval each time.
_ATTEMPTS: Final = 2
# A connection with this much unacknowledged data is left to the kernel's timeout. That much data must be a snapshot
# (many seconds of heartbeats are smaller), which would restart from its first byte on a new connection.
_MAX_UNACKNOWLEDGED_BYTES: Final = 256 * 1024
# The beginning of struct tcp_info (linux/tcp.h). The third byte counts retransmissions. The fourth counts probes, which
# the kernel sends if it has no data, or if the peer's buffer is full. A live peer always answers them.
_INFO_BYTES: Final = 8


class DeadLinks:
    """Closes connections whose peer has gone silent. Only the proxy's thread uses it."""

    def __init__(self) -> None:
        self._connections: dict[socket.socket, Callable[[], object]] = {}

    def add(self, connection: socket.socket, end: Callable[[], object]) -> None:
        """Watch this connection until it is closed. `end` is called to close it."""
        self._connections[connection] = end

    async def watch(self) -> None:
        """Check the connections four times a second. Runs until cancelled."""
        while True:
            await ticks.next_tick(_POLL_SECONDS)
            self.poll()

    def poll(self) -> None:
        """Close each connection that has unacknowledged data and a silent peer."""
        self._connections = {c: end for c, end in self._connections.items() if c.fileno() >= 0}
        for connection, end in self._connections.items():
            attempts = max(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO_BYTES)[2:4])
            if attempts >= _ATTEMPTS and 0 < _unacknowledged_bytes(connection) < _MAX_UNACKNOWLEDGED_BYTES:
                # Make the kernel discard the queued data, so that it cannot arrive after data on the next connection.
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1)
                end()


def _unacknowledged_bytes(connection: socket.socket) -> int:
    """Return how many bytes the peer has not acknowledged. Some may not have been sent yet."""
    return int(struct.unpack("i", fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)))[0])
