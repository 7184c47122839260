"""A misbehaving peer cannot read traffic, hold connections open or block other peers."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
import ssl
import struct
import threading
import time

import pytest

from clusters.proxy_pair import Controller, ask, connect, connect_for_payload, raw, wait_for_log
from dbaccessor import timing
from dbaccessor.member.proxy import proxy
from dbaccessor.network import handshake
from dbaccessor.network.dial import AddressBook, DialError
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.state.identity import node_name


def test_nothing_readable_is_on_the_wire(pair):
    zero, one = pair
    heard = bytearray()
    assert one.proxy.listening is not None
    with socket.create_server(("127.0.0.1", 0)) as between:

        def listen_in() -> None:
            caller, _ = between.accept()
            called = socket.create_connection(one.proxy.listening)
            with caller, called:
                threads = [threading.Thread(target=pass_on, args=ends) for ends in ((caller, called), (called, caller))]
                for thread in threads:
                    thread.start()
                for thread in threads:
                    thread.join()

        def pass_on(source: socket.socket, sink: socket.socket) -> None:
            with contextlib.suppress(OSError):
                while part := source.recv(1 << 16):
                    heard.extend(part)
                    sink.sendall(part)
                sink.shutdown(socket.SHUT_WR)

        spy = threading.Thread(target=listen_in)
        spy.start()
        zero.dialer.book = AddressBook(between.getsockname()[1], {"1": "127.0.0.1"})
        near, far = connect_for_payload(zero, one)
        near.sendall(b"the plainest text")
        assert far.recv(100) == b"the plainest text"
        near.close()
        far.close()
        spy.join()

    assert len(heard) > 1000
    for secret in (handshake.MAGIC, b"cluster-uuid", b"controller-", b"the plainest text"):
        assert secret not in heard


@pytest.mark.parametrize("says", [b"", b"\x16\x03\x01", b"HAC1"])
def test_caller_without_a_preamble_in_time_is_disconnected(pair, says, monkeypatch, caplog):
    monkeypatch.setattr(proxy, "_PREAMBLE_SECONDS", 0.3)
    _, one = pair

    with raw(one) as stream:
        stream.sendall(says)
        with contextlib.suppress(ConnectionResetError):
            while stream.recv(1000):
                pass
    if says != b"HAC1":
        wait_for_log(caplog, "did not send a complete preamble within 0.3 s")


def test_tls_handshake_without_a_hello_is_disconnected(pair, monkeypatch, caplog):
    monkeypatch.setattr(proxy, "_PREAMBLE_SECONDS", 0.5)
    zero, one = pair
    assert zero.dialer.keyring is not None

    with raw(one) as stream, zero.dialer.keyring.current().client.wrap_socket(stream) as secured:
        assert secured.version() == "TLSv1.3"
        assert secured.recv(100) == b""
    wait_for_log(caplog, "did not send a complete preamble within 0.5 s")


def test_reset_during_the_handshake_is_counted_without_a_traceback(pair, caplog):
    zero, one = pair
    words = one.refused
    held = threading.Event()
    one.proxy.thread.loop.call_soon_threadsafe(held.wait, 5)  # It looks when all of them have been and gone.
    for _ in range(10):
        with raw(one) as stream:
            stream.sendall(b"\x16")
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    held.set()

    deadline = time.monotonic() + 5
    while len(words) < 10 or one.proxy.thread.serving:
        assert time.monotonic() < deadline, words
        time.sleep(0.01)

    assert words == ["tls"] * 10
    assert [r.getMessage() for r in caplog.records if r.levelno >= logging.ERROR] == []
    wait_for_log(caplog, "127.0.0.1: refused: it closed the connection during the handshake")
    assert ask(zero).controller_id == "1"


def test_slow_peer_has_a_bounded_buffer_and_blocks_no_other(pair):
    """A peer that reads nothing holds up only the node that answers it."""
    zero, one = pair
    near, far = connect(zero, one)
    far.setblocking(False)
    sent = held_up = 0
    while held_up < 20:
        try:
            sent, held_up = sent + far.send(bytes(1 << 16)), 0
        except BlockingIOError:
            held_up += 1
            time.sleep(0.01)
        # What the kernel holds on the way (two unix sockets and the two ends of TCP), and next to nothing of ours.
        assert sent < 32 << 20

    assert ask(zero).controller_id == "1"
    near.close()
    far.close()


def test_silent_peer_raises_dial_error_within_the_connect_timeout(pair):
    zero, _ = pair
    zero.dialer.timing = timing.for_latency()
    with socket.create_server(("127.0.0.1", 0)) as silent:  # The kernel accepts, and no answer comes.
        zero.dialer.book = AddressBook(silent.getsockname()[1], {"1": "127.0.0.1"})
        started = time.monotonic()
        with pytest.raises(DialError, match="no response in time"):
            zero.raft_dialer.connect(node_name("1", 1))

    assert time.monotonic() - started < 2 * zero.dialer.connect_seconds


def test_dial_through_a_stopped_proxy_raises_dial_error(authority, tmp_path):
    async def stopped() -> None:
        controller = Controller("0", Keyring(authority.write(tmp_path / "0", "0"), "0"))
        controller.proxy.start()
        await controller.proxy.stop()
        controller.dialer.book = AddressBook(1, {"1": "127.0.0.1"})
        with pytest.raises(DialError, match="this member is stopping"):
            await asyncio.to_thread(controller.raft_dialer.connect, node_name("1", 1))
        controller.node.close()

    asyncio.run(stopped())


def test_garbage_under_tls_is_refused(pair, caplog):
    zero, one = pair
    assert zero.dialer.keyring is not None
    with raw(one) as stream, zero.dialer.keyring.current().client.wrap_socket(stream) as secured:
        secured.sendall(b"GET / HTTP/1.1\r\n\r\n")
        with contextlib.suppress(ssl.SSLError, ConnectionResetError):
            assert secured.recv(100) == b""
    wait_for_log(caplog, "the peer did not send a valid preamble")
