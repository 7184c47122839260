"""The traffic that the proxy carries, and how its connections end."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import socket
import ssl
import threading
import time

import pytest

from clusters.proxy_pair import MEGABYTES, connect, connect_for_payload, frame, wait_for_log
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import Request, RequestType
from dbaccessor.member.proxy import revocation
from dbaccessor.network import handshake
from dbaccessor.network.dial import Conversation
from dbaccessor.network.handshake import Answer
from fakes import fake_node
from samples import raft_messages

_BEGIN = wire.encode(Request(RequestType.EXEC_SQL, (0, "BEGIN IMMEDIATE"), header_flag=wire.LOCKS))


def test_raft_bytes_pass_both_ways_between_blocking_sockets(pair):
    near, far = connect_for_payload(*pair)
    with near, far:
        near.sendall(b"to the node")
        assert far.recv(100) == b"to the node"
        far.sendall(b"and back")
        assert near.recv(100) == b"and back"


def test_new_entries_do_not_wait_behind_repeated_entries(pair):
    """At each heartbeat the leader resends everything unacknowledged, and a lot of it at once after a partition."""
    near, far = connect(*pair)
    log, new = raft_messages.append_entries(3, MEGABYTES), raft_messages.append_entries(3, 8, after=11)
    expected = raft_messages.opening(8) + log + new
    sender = threading.Thread(target=lambda: near.sendall(raft_messages.opening(8) + 30 * log + new))
    with near, far:
        sender.start()
        arrived = bytearray()
        while not arrived.endswith(new):
            arrived += far.recv(1 << 20)
        sender.join()

    # A slow machine may take so long that some copies pass.
    assert arrived.startswith(expected[: -len(new)])
    assert len(arrived) < 10 * len(log)


@pytest.mark.parametrize("answering", [False, True])
def test_megabytes_arrive_intact_while_the_reader_is_slow(pair, answering):
    near, far = connect_for_payload(*pair)
    source, sink = (far, near) if answering else (near, far)
    data = os.urandom(MEGABYTES)
    sender = threading.Thread(target=lambda: (source.sendall(data), source.close()))
    seen = hashlib.sha256()
    with near, far:
        sender.start()
        time.sleep(0.2)  # Everything in between is full now, and the sender waits.
        assert sender.is_alive()
        while part := sink.recv(1 << 20):
            seen.update(part)
        sender.join()

    assert seen.digest() == hashlib.sha256(data).digest()


@contextlib.contextmanager
def admitted_client(pair):
    """Yield both ends of a client's connection through the proxy: the client's socket, and the node's."""
    zero, one = pair
    ip, port = one.proxy.listening
    with zero.dialer.keyring.current().client.wrap_socket(socket.create_connection((ip, port), timeout=5)) as client:
        client.sendall(zero.dialer.encode(zero.dialer.caller.hello("client", target=one.name)))
        assert handshake.decode(handshake.Answer, frame(client)).accepted
        far, _ = one.node.accept()
        with far:
            yield client, far


def test_client_that_reads_nothing_is_disconnected(pair, monkeypatch, caplog):
    monkeypatch.setattr(revocation, "STUCK_SECONDS", 0.4)
    with admitted_client(pair) as (_, far):
        far.settimeout(0.2)
        with contextlib.suppress(TimeoutError):
            while True:
                far.sendall(bytes(1 << 20))
        wait_for_log(caplog, "it has not read any of a response for 0.4 s")
        with pytest.raises(ConnectionError):
            far.sendall(bytes(MEGABYTES))


def test_idle_client_is_disconnected(pair, monkeypatch, caplog):
    monkeypatch.setattr(revocation, "IDLE_CLIENT_SECONDS", 0.5)
    with admitted_client(pair) as (client, far):
        far.settimeout(5)
        client.sendall(wire.HELLO + _BEGIN)
        assert far.recv(1 << 16)
        far.sendall(fake_node.result())
        assert client.recv(1 << 16)
        assert far.recv(1) == b""
        wait_for_log(caplog, "no request was pending, and none arrived for 0.5 s")


def test_silent_holder_of_the_write_lock_is_disconnected_for_a_waiter(pair, monkeypatch, caplog):
    monkeypatch.setattr(revocation, "FROZEN_SECONDS", 0.3)
    zero, one = pair

    def begin() -> tuple[ssl.SSLSocket, socket.socket]:
        client = zero.dialer.keyring.current().client.wrap_socket(
            socket.create_connection(one.proxy.listening, timeout=5)
        )
        client.sendall(zero.dialer.encode(zero.dialer.caller.hello("client", target=one.name)))
        assert handshake.decode(handshake.Answer, frame(client)).accepted
        far, _ = one.node.accept()
        far.settimeout(0.8)
        client.sendall(wire.HELLO + _BEGIN)
        assert far.recv(1 << 16)
        return client, far

    client, far = begin()
    with client, far:
        far.sendall(fake_node.result())
        assert client.recv(1 << 16)
        with pytest.raises(TimeoutError):
            far.recv(1)
        other, its_node = begin()
        with other, its_node:
            assert far.recv(1) == b""
        wait_for_log(caplog, "others are waiting to write, and it was silent for 0.3 s in its transaction")


def test_both_directions_at_once_do_not_wait_for_each_other(pair):
    near, far = connect_for_payload(*pair)
    data = os.urandom(MEGABYTES)
    received: dict[str, int] = {"near": 0, "far": 0}

    def drain(name: str, stream: socket.socket) -> None:
        while received[name] < len(data):
            received[name] += len(stream.recv(1 << 20))

    with near, far:
        threads = [
            threading.Thread(target=near.sendall, args=(data,)),
            threading.Thread(target=far.sendall, args=(data,)),
            threading.Thread(target=drain, args=("near", near)),
            threading.Thread(target=drain, args=("far", far)),
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(20)

    assert received == {"near": MEGABYTES, "far": MEGABYTES}


def test_closing_either_side_closes_the_other(pair):
    for ends in (0, 1):
        streams = connect(*pair)
        streams[ends].close()
        assert streams[1 - ends].recv(10) == b""
        streams[1 - ends].close()


def test_a_client_connection_under_tls_reaches_the_node(pair):
    zero, one = pair

    async def talk() -> bytes:
        reader, writer = await zero.dialer.open_client(one.name)
        writer.write(b"hello")
        await writer.drain()
        inside, _ = await asyncio.to_thread(one.node.accept)
        with inside:
            received = inside.recv(100)
            inside.sendall(received[::-1])
            answer = await reader.readexactly(5)
        writer.transport.abort()
        return answer

    assert asyncio.run(talk()) == b"olleh"


def test_conversation_reuses_its_connection(pair):
    zero, one = pair

    async def ask() -> list[Answer]:
        conversation = Conversation(zero.dialer, "127.0.0.1")
        answers = [await conversation.ask() for _ in range(3)]
        connections = len(one.proxy.thread.serving)
        conversation.close()
        assert connections == 1
        return answers

    assert [a.controller_id for a in asyncio.run(ask())] == ["1", "1", "1"]


def test_conversation_reconnects_after_a_dropped_connection(pair):
    zero, one = pair

    async def ask() -> Answer:
        conversation = Conversation(zero.dialer, "127.0.0.1")
        await conversation.ask()
        await one.proxy.drop_connections()
        answer = await conversation.ask()
        conversation.close()
        return answer

    assert asyncio.run(ask()).controller_id == "1"


def test_drop_connections_closes_outgoing_connections_too(pair):
    zero, one = pair
    near, far = connect(zero, one)

    asyncio.run(zero.proxy.drop_connections())

    with near, far:
        assert near.recv(10) == b""
        assert far.recv(10) == b""


def test_new_certificates_serve_new_connections_and_old_connections_stay_open(pair, authority, tmp_path):
    zero, one = pair
    near, far = connect_for_payload(zero, one)
    authority.rotate(retire=True)
    for i in ("0", "1"):
        authority.write(tmp_path / i, i)
    newer = connect_for_payload(zero, one)

    for out, into in ((near, far), newer):
        with out, into:
            out.sendall(b"to the node")
            assert into.recv(100) == b"to the node"


def received(stream: socket.socket, count: int) -> bytes:
    with stream.makefile("rb") as file:
        return file.read(count)
