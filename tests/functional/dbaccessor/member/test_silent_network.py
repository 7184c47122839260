"""Raft messages stop arriving without an error. The connection is soon closed, so that a new one can replace it."""

from __future__ import annotations

from pathlib import Path

import pytest

from system import private_network

# The kernel ends the others in its own time, and they are the measure: what the machine does to one, it does to all.
STORY = """
import asyncio, contextlib, socket, sys, time
from pathlib import Path
from samples import raft_messages
from dbaccessor.network.dial import prepare
from dbaccessor.network.tls.tls_contexts import Keyring
from system.private_network import address
from clusters.proxy_pair import Controller, connect
from samples.certificate_authority import TestAuthority

def ends(stream):
    with contextlib.suppress(OSError):
        while stream.recv(100):
            pass
    return time.monotonic()

async def client_ends(reader, writer):
    writer.write(b"a question")
    with contextlib.suppress(OSError):
        await reader.read()
    writer.transport.abort()
    return time.monotonic()

async def play(folder, tls):
    address("add", "10.99.0.2")
    authority = TestAuthority()
    zero, one = (Controller(i, Keyring(authority.write(folder / i, i), i) if tls else None) for i in "01")
    for controller in (zero, one):
        controller.proxy.start()
        await controller.proxy.listen("10.99.0.2", 1700 + int(controller.controller_id))
    zero.meet(one)
    zero.dialer.may_leave_in_clear = True
    (near, far), (idle, other_idle) = [await asyncio.to_thread(connect, zero, one) for _ in range(2)]
    near.settimeout(60)
    idle.settimeout(60)
    unread, reader = await asyncio.to_thread(connect, zero, one)
    unread.settimeout(2)
    with contextlib.suppress(TimeoutError):
        unread.sendall(raft_messages.opening(7) + raft_messages.append_entries(1, 100_000_000))
        raise AssertionError("it was read")
    with contextlib.suppress(TimeoutError):
        raise AssertionError(f"who does not read is there all the same: {unread.recv(1)}")
    client = await zero.dialer.open_client(one.name)
    listener = socket.create_server(("10.99.0.2", 1800))
    bulk = socket.create_connection(("10.99.0.2", 1800))
    prepare(bulk)
    bulk.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
    zero.raft_dialer.dead_links.add(bulk, bulk.close)
    address("del", "10.99.0.2")
    began = time.monotonic()
    near.sendall(b"a heartbeat")
    bulk.sendall(bytes(1 << 19))
    ended = await asyncio.gather(*(asyncio.to_thread(ends, each) for each in (near, idle, bulk)), client_ends(*client))
    raft, *others = (end - began for end in ended)
    print(f"raft's connection ended after {raft:.1f} s, an idle one, one with a snapshot and a client's after", others)
    # An idle one will do when the network is back, and a snapshot would have to begin anew.
    assert 2 * raft < min(others)
    for controller in (zero, one):
        await controller.proxy.stop()

asyncio.run(play(Path(sys.argv[1]), sys.argv[2] == "tls"))
"""


@pytest.mark.parametrize("how", [pytest.param("clear", marks=pytest.mark.long), "tls"])
def test_silent_raft_connection_is_closed_soon(tmp_path: Path, how: str):
    print(private_network.run_isolated(STORY, tmp_path, how))
