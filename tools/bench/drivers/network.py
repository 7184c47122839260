"""Simulates the machines of a comparison: isolated network namespaces with a configurable round-trip time."""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import statistics
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.cluster import ROOT, BenchError
from bench.drivers import delay

_NUMBERS: Final = (1, 2, 3, 4)
_DEVICE: Final = "delayed"
_OWN_NAMESPACE: Final = Path("/proc/thread-self/ns/net")
_TUN: Final = Path("/dev/net/tun")
_PINGS: Final = 51
_PING_SECONDS: Final = 30

# From <linux/if_tun.h>.
_TUNSETIFF: Final = 0x400454CA
_IFF_TUN: Final = 0x0001
_IFF_NO_PI: Final = 0x1000


@dataclass(frozen=True)
class Machine:
    """`namespace` is the descriptor of the machine's network namespace. Without one, it uses the host's loopback."""

    address: str
    namespace: int | None

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Create this thread's sockets, threads and processes on this machine for the duration of the block."""
        if self.namespace is None:
            yield
            return
        with _restoring_namespace():
            os.setns(self.namespace, os.CLONE_NEWNET)
            yield


@dataclass(frozen=True)
class Network:
    """Three machines for both databases' servers, and one for clients that are not members."""

    servers: tuple[Machine, ...]
    client: Machine

    def measure_round_trip_ms(self) -> float:
        """Return the median time of a datagram from the client's machine to a server's, and back."""
        with _bound_socket(self.client) as near, _bound_socket(self.servers[0]) as far:
            durations = []
            for _ in range(_PINGS):
                start_time = time.perf_counter()
                for sender, receiver in (near, far), (far, near):
                    sender.sendto(b"ping", receiver.getsockname())
                    receiver.recv(16)
                durations.append(time.perf_counter() - start_time)
        return 1000 * statistics.median(durations)


def available() -> str | None:
    """Return why this user or machine cannot create a delayed network, or None if it can."""
    try:
        with _new_namespace(), _TUN.open("rb"):
            return None
    except OSError as error:
        return f"requires root, ip and {_TUN}: {error}"


@contextlib.contextmanager
def loopback() -> Iterator[Network]:
    """Yield machines that share a loopback interface: that of a new namespace if possible, or else the host's."""
    with _new_namespace() if available() is None else contextlib.nullcontext() as namespace:
        *servers, client = (Machine(f"127.91.{os.getpid() % 250}.{number}", namespace) for number in _NUMBERS)
        yield Network(tuple(servers), client)


@contextlib.contextmanager
def delayed(round_trip_ms: float) -> Iterator[Network]:
    """Yield machines between which each packet takes half of `round_trip_ms`. Check `available` first."""
    with contextlib.ExitStack() as stack:
        machines = [Machine(f"10.91.0.{number}", stack.enter_context(_new_namespace())) for number in _NUMBERS]
        devices = {machine.address: stack.enter_context(_tun_device(machine)) for machine in machines}
        command = [sys.executable, "-m", delay.__name__, str(round_trip_ms / 2 / 1000)]
        command += [f"{address}={device}" for address, device in devices.items()]
        stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=list(devices.values()), cwd=ROOT))
        *servers, client = machines
        yield Network(tuple(servers), client)


@contextlib.contextmanager
def _new_namespace() -> Iterator[int]:
    """Yield the descriptor of a loopback-only namespace. It is unnamed, so it disappears with its last user."""
    with contextlib.ExitStack() as stack:
        with _restoring_namespace():
            os.unshare(os.CLONE_NEWNET)
            namespace = stack.enter_context(_OWN_NAMESPACE.open("rb"))
            _ip("link set lo up")
        yield namespace.fileno()


@contextlib.contextmanager
def _tun_device(machine: Machine) -> Iterator[int]:
    """Give the machine its interface to the others, and yield the descriptor at which its packets arrive."""
    with machine.entered():
        device = _TUN.open("r+b", buffering=0)
    with device:
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", _DEVICE.encode(), _IFF_TUN | _IFF_NO_PI))
        with machine.entered():
            # With the same MTU as loopback, the forwarder takes little CPU time from the databases.
            _ip(f"link set {_DEVICE} mtu {delay.MAX_PACKET_BYTES} up")
            _ip(f"address add {machine.address}/24 dev {_DEVICE}")
        yield device.fileno()


@contextlib.contextmanager
def _restoring_namespace() -> Iterator[None]:
    """Return this thread to its current namespace after the block."""
    with _OWN_NAMESPACE.open("rb") as original:
        os.setns(original, os.CLONE_NEWNET)  # Check first that the thread is allowed to return.
        try:
            yield
        finally:
            os.setns(original, os.CLONE_NEWNET)


def _bound_socket(machine: Machine) -> socket.socket:
    with machine.entered():
        udp_socket = socket.socket(type=socket.SOCK_DGRAM)
    udp_socket.settimeout(_PING_SECONDS)
    udp_socket.bind((machine.address, 0))
    return udp_socket


def _ip(command: str) -> None:
    result = subprocess.run(["ip", *command.split()], capture_output=True, text=True, timeout=60, check=False)
    if result.returncode:
        raise BenchError(f"ip {command} failed: {result.stderr.strip()}")
