"""Runs three libdqlite nodes without our proxies, hooks and confirmations, as a baseline for our overhead.

`python -m bench.drivers.bare_nodes ID ADDRESS DIRECTORY` runs one node, which exits when stdin is closed.
"""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import cffi

from bench.cluster import ROOT, BenchError
from dbaccessor import errors, timing
from dbaccessor.client.sync.connection import SyncConnection, run_blocking
from dbaccessor.dqlite import library_file
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import Request, RequestType, Role

_PORT = 9001
_START_SECONDS = 30
_DECLARATIONS = """
int dqlite_node_create(unsigned long long id, const char *address, const char *directory, void **node);
int dqlite_node_set_bind_address(void *node, const char *address);
int dqlite_node_set_network_latency_ms(void *node, unsigned milliseconds);
int dqlite_node_start(void *node);
"""


@contextlib.contextmanager
def running(folder: Path) -> Iterator[SyncConnection]:
    """Yield a connection to the leader of three voters, with a database open."""
    hosts = {number: f"127.87.{os.getpid() % 250}.{10 + number}" for number in (1, 2, 3)}
    with contextlib.ExitStack() as stack:
        for number, host in hosts.items():
            (directory := folder / f"bare-{number}").mkdir()
            command = [sys.executable, "-m", __name__, str(number), f"{host}:{_PORT}", str(directory)]
            node = stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT)
            )
            if node.stdout is None or not node.stdout.readline():
                raise BenchError(f"bare libdqlite node {number} did not start")
        # The node with id 1 bootstraps the cluster, and becomes its leader immediately.
        stream = socket.create_connection((hosts[1], _PORT), _START_SECONDS)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link = stack.enter_context(contextlib.closing(SyncConnection(stream, hosts[1], None, lambda: hosts[1])))
        try:
            for number in (2, 3):
                run_blocking(
                    link.ask(Request(RequestType.ADD, (number, f"{hosts[number]}:{_PORT}")), wire.Empty, _START_SECONDS)
                )
                run_blocking(
                    link.ask(Request(RequestType.ASSIGN, (number, int(Role.VOTER))), wire.Empty, _START_SECONDS)
                )
            run_blocking(link.ask(Request(RequestType.OPEN, ("bench", 0, "")), wire.Empty, _START_SECONDS))
            yield link
        except errors.DbAccessorError as error:
            raise BenchError(f"the bare libdqlite cluster failed: {error}") from error


def _serve(number: int, address: bytes, directory: bytes) -> None:
    ffi = cffi.FFI()
    ffi.cdef(_DECLARATIONS)
    c: Any = ffi.dlopen(library_file.path())
    node = ffi.new("void **")
    if (
        c.dqlite_node_create(number, address, directory, node)
        or c.dqlite_node_set_bind_address(node[0], address)
        or c.dqlite_node_set_network_latency_ms(node[0], timing.LATENCY_DEFAULT_MS)
        or c.dqlite_node_start(node[0])
    ):
        return
    print("ready", flush=True)
    sys.stdin.read()
    os._exit(0)  # A normal exit would unload the library while its threads are running.


if __name__ == "__main__":
    _serve(int(sys.argv[1]), os.fsencode(sys.argv[2]), os.fsencode(sys.argv[3]))
