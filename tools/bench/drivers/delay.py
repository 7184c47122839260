"""Forwards packets between tun devices with a fixed delay. It replaces netem, which many kernels lack.

Run it as `python -m bench.drivers.delay SECONDS ADDRESS=DESCRIPTOR...`. It exits when stdin is closed.
"""

from __future__ import annotations

import collections
import contextlib
import os
import select
import socket
import sys
import time
from collections.abc import Mapping
from typing import Final

MAX_PACKET_BYTES: Final = 65535
_DESTINATION: Final = slice(16, 20)  # In the IPv4 header.


def _forward(devices: Mapping[bytes, int], delay_seconds: float) -> None:
    """Forward packets until stdin is closed. `devices` maps each machine's packed address to its descriptor."""
    stdin = sys.stdin.fileno()
    watched = [stdin, *devices.values()]
    in_flight: collections.deque[tuple[float, int, bytes]] = collections.deque()
    while True:
        wait_seconds = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
        # Unlike poll and epoll, select can wait for less than a millisecond.
        readable, _, _ = select.select(watched, [], [], wait_seconds)
        if stdin in readable:
            return
        for source in readable:
            packet = os.read(source, MAX_PACKET_BYTES)
            if (destination := devices.get(packet[_DESTINATION])) is not None:
                in_flight.append((time.monotonic() + delay_seconds, destination, packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, destination, packet = in_flight.popleft()
            os.write(destination, packet)


def _main(delay_seconds: str, *machines: str) -> None:
    # A real network does not wait for a free CPU. If real-time priority is not permitted, the measured round trip shows
    # the effect.
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    pairs = (machine.split("=") for machine in machines)
    devices = {socket.inet_aton(address): int(descriptor) for address, descriptor in pairs}
    _forward(devices, float(delay_seconds))


if __name__ == "__main__":
    _main(*sys.argv[1:])
